//! Redis over TLS, with generated certificates.

use headcount::config::{Config, Layers};
use headcount::{Error, Event, Node, Presence};
use tempfile::TempDir;

use crate::ports::free_port;
use crate::redis_server::{Server, builder, next, with_long_timers};
use crate::sentinel::MockSentinel;

/// A certificate without extensions, as `openssl x509 -req` writes it, and its key.
const VERSION_1: &str = include_str!("version-1.pem");

/// A server with a self-signed certificate, which listens on a TLS port and a plain port.
struct TlsServer {
    server: Server,
    port: u16,
    certificate: String,
    files: TempDir,
}

fn certificate() -> rcgen::CertifiedKey<rcgen::KeyPair> {
    rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap()
}

/// Installs a process-wide crypto provider, as another crate might. TLS cannot work with this one.
#[expect(deprecated, reason = "the product uses this provider too")]
fn install_broken_provider() {
    let broken = rustls::crypto::CryptoProvider {
        cipher_suites: Vec::new(),
        ..rustls::crypto::ring::default_provider()
    };
    // Another test of this process may have done it.
    let _ = broken.install_default();
}

async fn start_tls_server() -> TlsServer {
    start_trusting(None).await
}

/// Starts a server that requires this client certificate, if there is one.
async fn start_trusting(client: Option<&str>) -> TlsServer {
    let generated = certificate();
    let key = generated.signing_key.serialize_pem();
    start_presenting(&generated.cert.pem(), &key, client).await
}

async fn start_presenting(pem: &str, key_pem: &str, client: Option<&str>) -> TlsServer {
    install_broken_provider();
    let files = tempfile::tempdir().unwrap();
    let (certificate, key) = (
        files.path().join("certificate.pem"),
        files.path().join("key.pem"),
    );
    std::fs::write(&certificate, pem).unwrap();
    std::fs::write(&key, key_pem).unwrap();
    let port = free_port();
    let trusted = files.path().join("client.pem");
    std::fs::write(&trusted, client.unwrap_or_default()).unwrap();
    let (option, value) = match client {
        Some(_) => ("--tls-ca-cert-file", trusted.to_str().unwrap()),
        None => ("--tls-auth-clients", "no"),
    };
    let port_args = ["--tls-port", &port.to_string(), option, value].map(str::to_owned);
    let file_args = [
        "--tls-cert-file",
        certificate.to_str().unwrap(),
        "--tls-key-file",
        key.to_str().unwrap(),
    ];
    let extra: Vec<&str> = port_args
        .iter()
        .map(String::as_str)
        .chain(file_args)
        .collect();
    let server = Server::start_with(&extra).await;
    // Redis opens its plain port first, but replies only once it has both.
    server.other(&["PING"]).await;
    TlsServer {
        server,
        port,
        certificate: pem.to_owned(),
        files,
    }
}

fn message(error: &Error) -> &str {
    let Error::Backend {
        backend: "redis",
        message,
        ..
    } = error
    else {
        panic!("{error:?}")
    };
    message
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_messages_and_pops_go_over_tls() {
    let tls = start_tls_server().await;
    let options = builder()
        .host("127.0.0.1", tls.port)
        .root_certificates(tls.certificate.as_str());
    let presence = options.name("a").connect().await.unwrap();
    presence.owned().sadd("lobby", "alice").await.unwrap();
    assert_eq!(presence.smembers("lobby").await.unwrap(), ["alice"]);
    let mut subscription = presence.subscribe("t").await.unwrap();
    presence.publish("t", "m").await.unwrap();
    assert!(
        matches!(next(&mut subscription).await, Some(Event::Message { payload, .. }) if payload == "m")
    );
    presence.rpush("jobs", "one").await.unwrap();
    let popped = presence
        .blpop("jobs", std::time::Duration::from_secs(30))
        .await
        .unwrap();
    assert_eq!(popped.unwrap().1, "one");
    presence.leave().await.unwrap();
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_certificate_for_another_host_is_accepted_only_under_that_name() {
    let name = "store-17.provider.test";
    let generated = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let key = generated.signing_key.serialize_pem();
    let tls = start_presenting(&generated.cert.pem(), &key, None).await;
    let untrusting = builder().host("127.0.0.1", tls.port);
    let options = (untrusting.clone()).root_certificates(tls.certificate.as_str());
    for (options, advice) in [
        (options.clone(), "`tls_server_name`"),
        (options.clone().tls_server_name("other.test"), "other.test"),
        (options.clone().tls_server_name("a:1"), "omit the port"),
        (untrusting.tls_server_name(name), "no trusted CA"),
    ] {
        let error = options.connect().await.unwrap_err();
        assert!(message(&error).contains(advice), "{error}");
    }
    let presence = options.tls_server_name(name).connect().await.unwrap();
    presence.subscribe("chat").await.unwrap();
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_untrusted_certificate_or_a_tls_mismatch_is_rejected() {
    let tls = start_tls_server().await;
    let other = certificate().cert.pem();
    let error = builder()
        .host("127.0.0.1", tls.port)
        .root_certificates(other)
        .connect()
        .await;
    let error = error.unwrap_err();
    assert!(message(&error).contains("certificate"), "{error}");
    let system_roots = builder()
        .url(format!("rediss://127.0.0.1:{}", tls.port))
        .connect()
        .await;
    let error = system_roots.unwrap_err();
    assert!(message(&error).contains("certificate"), "{error}");
    let plain = builder()
        .host("127.0.0.1", tls.port)
        .connect()
        .await
        .unwrap_err();
    assert!(
        message(&plain).contains(&format!("127.0.0.1:{}", tls.port)),
        "{plain}"
    );
    let to_plain_port = builder()
        .host("127.0.0.1", tls.server.port)
        .tls(true)
        // Redis may wait for the rest of what it takes for a command.
        .connect_timeout(std::time::Duration::from_millis(500))
        .connect()
        .await;
    let error = to_plain_port.unwrap_err();
    assert!(
        message(&error).contains("cannot be reached")
            && message(&error).contains("`rediss://` is TLS"),
        "{error}"
    );
    let garbage = builder()
        .root_certificates("no certificate")
        .connect()
        .await
        .unwrap_err();
    assert!(message(&garbage).contains("BEGIN CERTIFICATE"), "{garbage}");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_takes_the_certificates_from_the_file_that_its_settings_name() {
    let tls = start_tls_server().await;
    let settings = |file: &str| -> Config {
        let file = tls.files.path().join(file);
        let text = format!(
            "backend = \"rediss://127.0.0.1:{}/0\"\n[redis]\nroot_certificates = {file:?}\n",
            tls.port
        );
        Layers::new()
            .text("h.toml", &text)
            .unwrap()
            .finish()
            .unwrap()
    };
    let config = settings("certificate.pem");
    let options = with_long_timers(config.redis_options().unwrap().unwrap());
    let node = Node::builder("a").redis(options).start().await.unwrap();
    assert_eq!(node.presence().incr("n").await, Ok(1));
    let error = settings("nowhere.pem")
        .redis_options()
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("redis.root_certificates") && error.contains("cannot be read"),
        "{error}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_client_certificate_is_presented_and_a_missing_one_is_named() {
    let [client, stranger] = [(); 2].map(|()| certificate());
    let tls = start_trusting(Some(&client.cert.pem())).await;
    let file = |name: &str| tls.files.path().join(name);
    std::fs::write(file("client.key"), client.signing_key.serialize_pem()).unwrap();
    let settings = |with_key: bool| {
        let text = format!("backend = 'valkeys://127.0.0.1:{}'", tls.port);
        let mut config = Layers::new()
            .text("h.toml", &text)
            .unwrap()
            .finish()
            .unwrap();
        let path = |name: &str| Some(file(name).display().to_string());
        config.redis.root_certificates = path("certificate.pem");
        config.redis.client_certificate = path("client.pem");
        config.redis.client_key = path("client.key").filter(|_| with_key);
        config.redis_options()
    };
    let presence = with_long_timers(settings(true).unwrap().unwrap())
        .connect()
        .await
        .unwrap();
    let _chat = presence.subscribe("chat").await.unwrap();
    assert_eq!(presence.publish("chat", "hello").await, Ok(1));
    assert!(
        settings(false)
            .unwrap_err()
            .to_string()
            .contains("both settings, or neither")
    );

    let options = builder()
        .host("127.0.0.1", tls.port)
        .root_certificates(tls.certificate.as_str());
    let present = |chain: String, key: String| options.clone().client_certificate(chain, key);
    for (options, advice) in [
        (options.clone(), "requires a client certificate"),
        (
            present(stranger.cert.pem(), stranger.signing_key.serialize_pem()),
            "client certificate that it trusts",
        ),
        (
            present(client.cert.pem(), stranger.signing_key.serialize_pem()),
            "does not fit",
        ),
        (
            present(client.cert.pem(), "no key".into()),
            "no unencrypted private key",
        ),
    ] {
        let error = options.connect().await.unwrap_err();
        assert!(message(&error).contains(advice), "{error}");
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_client_certificate_without_extensions_works() {
    let tls = start_trusting(Some(VERSION_1)).await;
    let options = builder()
        .host("127.0.0.1", tls.port)
        .root_certificates(tls.certificate.as_str());
    let with_key = |key: &str| options.clone().client_certificate(VERSION_1, key);
    let presence = with_key(VERSION_1).connect().await.unwrap();
    assert_eq!(presence.incr("n").await, Ok(1));
    let other_key = certificate().signing_key.serialize_pem();
    let error = with_key(&other_key).connect().await.unwrap_err();
    assert!(message(&error).contains("does not fit"), "{error}");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_refused_server_certificate_is_reported_with_its_cause() {
    let generate = |change: fn(&mut rcgen::CertificateParams)| {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        change(&mut params);
        let key = rcgen::KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
    };
    for (pem, cause) in [
        (
            generate(|it| it.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)),
            "CA:FALSE",
        ),
        (
            generate(|it| it.subject_alt_names.clear()),
            "subjectAltName",
        ),
        (
            generate(|it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)),
            "clock",
        ),
        (VERSION_1.to_owned(), "version 1"),
    ] {
        let tls = start_presenting(&pem, &pem, None).await;
        let options = builder().host("127.0.0.1", tls.port);
        let error = options.root_certificates(pem).connect().await.unwrap_err();
        assert!(
            message(&error).contains(cause) && !message(&error).contains("start it"),
            "{error}"
        );
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_plain_sentinel_can_name_a_primary_with_tls() {
    let tls = start_tls_server().await;
    let sentinel = MockSentinel::start(0, tls.port).await;
    let presence = builder()
        .root_certificates(tls.certificate.as_str())
        .sentinel("game", [format!("redis://{}?tls=false", sentinel.address)]);
    assert_eq!(presence.connect().await.unwrap().incr("n").await, Ok(1));
}
