//! Access control: passwords, TLS, Unix sockets and connection limits.

use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use headcount::config::Layers;

use super::*;

#[test]
fn settings_that_cannot_work_are_refused_without_showing_a_password() {
    for (settings, expected) in [
        ("listen = '0.0.0.0:6379'", "while no password is set"),
        ("listen = 'localhost'", "an IP address with a port"),
        ("password = ''", "`resp.password` is empty"),
        ("users = ['secret']", "each as \"user:password\""),
        ("users = 'web:secret'", "a list of strings"),
        ("port = 6379", "resp.listen"),
        (
            "tls_key = 'key.pem'",
            "together with `resp.tls_certificate`",
        ),
    ] {
        let error = Layers::new()
            .text("a.toml", &format!("[resp]\n{settings}"))
            .and_then(Layers::finish)
            .unwrap_err();
        assert!(
            error.to_string().contains(expected) && !error.to_string().contains("secret"),
            "{error}"
        );
    }
    let guarded = "[resp]\nlisten = '0.0.0.0:6379'\npassword = 'secret'\nusers = ['web:secret']";
    let config = Layers::new()
        .text("a.toml", guarded)
        .unwrap()
        .finish()
        .unwrap();
    assert!(!format!("{config:?}").contains("secret"));
    assert_eq!(config.idle_over_redis(), ["resp.*"]);
}

#[test]
fn a_client_does_nothing_before_its_login_or_after_a_reset() {
    let node = start_with("a", |config| {
        config.resp.password = Some("open\n".to_owned());
        config.resp.users = vec!["web:old".to_owned(), "web:ne:w".to_owned()];
    });
    assert_replies(
        &mut connect(&node),
        r#"
        SET a 1 -> -NOAUTH ..
        SUBSCRIBE a -> -NOAUTH ..
        INFO -> -NOAUTH ..
        MULTI -> -NOAUTH ..
        HELLO 3 -> -NOAUTH ..
        AUTH ope -> -WRONGPASS ..
        AUTH old -> -WRONGPASS ..
        HELLO 3 AUTH web open -> -WRONGPASS ..
        GET a -> -NOAUTH ..
        AUTH open -> +OK
        GET a -> $-1
        AUTH web old -> +OK
        RESET -> +RESET
        GET a -> -NOAUTH ..
        HELLO 3 AUTH web ne:w SETNAME shop -> %["server" "redis" "version" "7.2.0" "proto" :3 ..
        ACL WHOAMI -> "web"
        CLIENT GETNAME -> "shop"
        GET a -> _"#,
    );
    let large = wire::encode_command(&["SET", "a", &"x".repeat(100_000)]);
    assert!(
        connect(&node)
            .send(&large[..100])
            .read_reply()
            .ends_with("at most 16384 bytes before AUTH")
    );
    let mut client = connect(&node);
    client.send([b"AUTH open\r\n", &large[..]].concat());
    assert_eq!([client.read_reply(), client.read_reply()], ["+OK", "+OK"]);
    assert_eq!(
        connect(&node).read_reply(),
        "closed",
        "a client that never logs in"
    );
    assert_replies(&mut client, "RESET -> +RESET\nAUTH open -> +OK");
    assert_eq!(node.stats().presence.resp_wrong_logins, 3);
}

#[test]
#[expect(deprecated, reason = "the product uses this provider too")]
fn a_port_with_a_certificate_takes_only_tls() {
    let (files, generated) = (
        tempfile::tempdir().unwrap(),
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap(),
    );
    let (certificate, key) = (
        files.path().join("certificate.pem"),
        files.path().join("key.pem"),
    );
    std::fs::write(&certificate, generated.cert.pem()).unwrap();
    let secure = |config: &mut Config| {
        (config.resp.tls_certificate, config.resp.tls_key) =
            (Some(certificate.clone()), Some(key.clone()));
    };
    assert!(
        try_start("a", secure)
            .unwrap_err()
            .to_string()
            .starts_with("setting `resp.tls_key`: ")
    );
    std::fs::write(&key, generated.signing_key.serialize_pem()).unwrap();
    let node = start_with("a", secure);
    assert_eq!(connect(&node).call("PING"), "closed");

    let mut roots = rustls::RootCertStore::empty();
    roots.add(generated.cert.der().clone()).unwrap();
    let trust = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ));
    let trust = trust
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls =
        rustls::ClientConnection::new(Arc::new(trust), "localhost".try_into().unwrap()).unwrap();
    let mut client = Client(BufReader::new(rustls::StreamOwned::new(
        tls,
        connect(&node).0.into_inner(),
    )));
    let value = "x".repeat(1_000_000);
    assert_eq!(client.call(&format!("SET a {value}")), "+OK");
    assert!(
        client
            .send_command("MGET a a a a a a a a")
            .read_frame()
            .unwrap()
            .items()
            .into_iter()
            .all(|got| got.text() == value)
    );
}

#[test]
fn an_unusable_certificate_or_key_is_reported_with_its_setting_and_the_remedy() {
    let files = tempfile::tempdir().unwrap();
    let paths = ["certificate.pem", "key.pem"].map(|name| files.path().join(name));
    let [pair, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
    let certificate = pair.cert.pem();
    let key = pair.signing_key.serialize_pem();
    for (contents, setting, remedy) in [
        (
            [include_str!("../certificate-version-1.pem"), &key],
            "tls_certificate",
            "certificate with a subjectAltName",
        ),
        (
            [&key, &certificate],
            "tls_certificate",
            "certificates in PEM",
        ),
        (
            [&certificate, &other.signing_key.serialize_pem()],
            "tls_key",
            "use the matching key",
        ),
        (
            [&certificate, &key.replace("PRIVATE", "ENCRYPTED PRIVATE")],
            "tls_key",
            "without a passphrase",
        ),
        (
            [
                &certificate,
                &certificate.replace("CERTIFICATE", "PRIVATE KEY"),
            ],
            "tls_key",
            "use RSA with 2048",
        ),
    ] {
        paths
            .iter()
            .zip(contents)
            .for_each(|(path, content)| std::fs::write(path, content).unwrap());
        let started = try_start("a", |config| {
            [config.resp.tls_certificate, config.resp.tls_key] = paths.clone().map(Some);
        });
        let error = started.unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("setting `resp.{setting}`: ")) && error.contains(remedy),
            "{error}"
        );
    }
}

#[cfg(unix)]
#[test]
fn a_unix_socket_replaces_only_a_stale_one_and_is_removed_on_leave() {
    use std::os::unix::net::{UnixListener, UnixStream};
    let files = tempfile::tempdir().unwrap();
    let path = files.path().join("socket");
    let use_socket = |config: &mut Config| {
        (config.resp.listen, config.resp.unix_socket) = (None, Some(path.clone()));
    };
    std::fs::write(&path, "precious").unwrap();
    assert!(try_start("a", use_socket).is_err());
    std::fs::remove_file(&path).expect("the file is still there");
    drop(UnixListener::bind(&path).unwrap());
    let node = start_with("a", use_socket);
    assert!(
        try_start("b", use_socket)
            .unwrap_err()
            .to_string()
            .contains("`resp.unix_socket`")
    );
    assert_eq!(
        Client(BufReader::new(UnixStream::connect(&path).unwrap())).call("INCR a"),
        ":1"
    );
    block_on(node.leave());
    assert!(!path.exists());
}

#[test]
fn a_port_that_is_taken_stops_the_start() {
    let first = single_node();
    let error = try_start("b", |config| {
        config.resp.listen = first.resp_address().map(|at| at.to_string());
    })
    .unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("setting `resp.listen`: this node cannot listen on 127.0.0.1:"),
        "{error}"
    );
}

#[test]
fn a_connection_over_the_limit_is_rejected_until_another_closes() {
    let node = start_with("a", |config| config.resp.max_connections = 2);
    let [mut first, second] = [connect(&node), connect(&node)];
    assert!(
        connect(&node)
            .read_reply()
            .starts_with("-ERR max number of clients reached")
    );
    assert_eq!(
        (
            first.call("PING").as_str(),
            node.stats().presence.resp_dropped
        ),
        ("+PONG", 1)
    );
    drop(second);
    until("there is room", || connect(&node).call("PING") == "+PONG");
}

#[test]
fn an_idle_client_is_disconnected_in_the_middle_of_a_command() {
    let node = start_with("a", |config| {
        config.resp.idle_timeout = Duration::from_secs(1);
    });
    assert_eq!(connect(&node).send("GET half").read_reply(), "closed");
}

#[test]
fn an_operator_finds_a_client_and_disconnects_it() {
    let node = single_node();
    let [mut operator, mut bot] = [connect(&node), connect(&node)];
    assert_replies(&mut bot, "CLIENT SETNAME bot -> +OK");
    assert!(
        bot.call("CLIENT SETNAME x\nid=9")
            .starts_with("-ERR Client names cannot contain")
    );
    let id = bot.call("CLIENT ID");
    bot.call("SUBSCRIBE news");
    let listed = operator.call("CLIENT LIST TYPE pubsub");
    assert!(
        listed.starts_with(&format!("\"id={} ", &id[1..])) && listed.contains(" name=bot "),
        "{listed}"
    );
    assert_eq!(operator.call(&format!("CLIENT KILL ID {}", &id[1..])), ":1");
    assert_eq!(bot.read_reply(), "closed");
}
