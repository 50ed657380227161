//! The Redis port of the CLI: its log lines and its certificate.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustix::process::Signal;

use crate::process::{Node, Plan, free_address, patient_program};
use crate::wire::Client;

/// A lone node with these environment variables, and the address of its Redis port.
pub(crate) fn spawn(variables: &[(&str, &str)]) -> (Node, SocketAddr) {
    let plan = Plan::new("a");
    let port = free_address();
    let mut command = patient_program();
    command.args([
        "node",
        "--name",
        "a",
        "--listen",
        &plan.address,
        "--resp-listen",
        &port,
    ]);
    command.envs(variables.iter().copied());
    (Node::spawn(plan, command), port.parse().unwrap())
}

#[test]
fn a_large_bitmap_is_logged_once_and_one_beyond_the_limit_is_refused() {
    let (mut node, port) = spawn(&[("HEADCOUNT_RESP_MODE", "primary")]);
    node.ready();
    let mut client = Client::connect(port);
    for offset in [(1 << 20) - 1, 1 << 20, 1 << 21] {
        assert_eq!(client.call(&format!("SETBIT active {offset} 1")), ":0");
    }
    let refusal = client.call("SETBIT active 167772160 1");
    assert!(refusal.contains("offset is 167772159"), "{refusal}");
    node.send("QUIT\n");
    node.exit();
    let lines = node.log_lines("each SETBIT replicates the whole value");
    assert!(
        lines.len() == 1 && lines[0].contains("131073 bytes"),
        "{lines:#?}"
    );
}

#[test]
fn appending_to_a_large_string_is_logged_once() {
    let (mut node, port) = spawn(&[]);
    node.ready();
    let mut client = Client::connect(port);
    assert_eq!(client.call("SETRANGE log 131071 x"), ":131072");
    assert_eq!(client.call("APPEND log x"), ":131073");
    assert_eq!(client.call("SETRANGE log 0 x"), ":131073");
    node.send("QUIT\n");
    node.exit();
    let lines = node.log_lines("replicates the whole value");
    assert!(
        lines.len() == 1 && lines[0].contains("each APPEND"),
        "{lines:#?}"
    );
}

#[test]
fn a_write_to_a_reserved_key_is_logged_once() {
    for write in ["INCR headcount:online", "MSET a 1 headcount:online 1"] {
        let (mut node, port) = spawn(&[]);
        node.ready();
        let mut client = Client::connect(port);
        for line in [
            "GET headcount:online",
            "PUBLISH headcount:online 1",
            "SET a headcount:online",
            "SELECT 1",
            "SET headcount:online 1",
            "SELECT 0",
            write,
            "DEL headcount:online",
        ] {
            assert!(!client.call(line).starts_with('-'), "{line}");
        }
        node.send("QUIT\n");
        node.exit();
        let lines = node.log_lines("names a reserved key");
        let start = format!("{} from", &write[..4]);
        assert!(lines.len() == 1 && lines[0].contains(&start), "{lines:#?}");
    }
}

#[test]
fn the_primarys_logs_name_the_client_of_a_forwarded_command() {
    let (mut node, port) = spawn(&[]);
    node.ready();
    let [mut shop, mut lobby] = ["shop", "lobby"].map(|name| {
        let mut client = Client::connect(port);
        client.call(&format!("CLIENT SETNAME {name}"));
        client
    });
    lobby.call("CONFIG SET slowlog-log-slower-than 0");
    lobby.call("SET text a");
    assert!(shop.call("SADD text a").starts_with("-WRONGTYPE"));
    node.logs("SADD from the client");
    let lines = node.log_lines("a Redis command was refused");
    assert!(lines[0].contains(" name=shop "), "{lines:#?}");
    lobby.call("SLOWLOG RESET");
    shop.call("INCR visits");
    let slow = lobby.call("SLOWLOG GET");
    assert!(slow.contains("visits") && slow.contains("shop"), "{slow}");
}

#[test]
fn each_kind_of_refusal_is_logged_once_with_the_clients_name_and_all_are_counted() {
    let (mut node, port) = spawn(&[("HEADCOUNT_RESP_MODE", "local")]);
    node.ready();
    let mut client = Client::connect(port);
    client.call("CLIENT SETNAME shop");
    client.call("SET text a");
    // Unknown, failed under the lock, and failed after a wait.
    let refused = [
        "EVAL x 0",
        "eval y 0",
        "AUHT secret",
        "SADD text a",
        "SADD text b",
        "SAVE",
        "SAVE",
    ];
    for command in refused {
        assert!(client.call(command).starts_with('-'), "{command}");
    }
    node.logs("SAVE from the client");
    let lines = node.log_lines("a Redis command was refused");
    assert_eq!(lines.len(), 4, "{lines:#?}");
    assert!(
        lines
            .iter()
            .all(|line| line.contains(" name=shop ") && !line.contains("secret")),
        "{lines:#?}"
    );

    for first in 'a'..='z' {
        for second in 'a'..='z' {
            client.call(&format!("no\x1b{first}{second}"));
        }
    }
    assert!(
        node.ask("STATS")
            .contains(&format!("resp_refused:{}", refused.len() + 26 * 26))
    );
    node.send("QUIT\n");
    node.exit();
    assert_eq!(node.log_lines("a Redis command was refused").len(), 256);
    assert_eq!(node.log_lines("further kinds are only counted").len(), 1);
    assert!(!node.log().contains('\x1b'));
}

#[test]
fn routine_probes_get_their_error_without_a_warning() {
    let (mut node, port) = spawn(&[]);
    node.ready();
    let mut client = Client::connect(port);
    let probes = [
        "CLUSTER NODES",
        "cluster slots",
        "COMMAND DOCS",
        "CLIENT MAINT_NOTIFICATIONS ON",
    ];
    for command in probes.into_iter().chain(["COMMAND MISTAKE"]) {
        assert!(client.call(command).starts_with("-ERR"), "{command}");
    }
    node.logs("MISTAKE");
    let lines = node.log_lines("a Redis command was refused");
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(node.ask("STATS").contains(&"resp_refused:1".to_owned()));
}

#[test]
fn setting_the_backend_password_stops_the_start_with_a_hint_about_resp_password() {
    let (mut node, _) = spawn(&[("HEADCOUNT_REDIS_PASSWORD", "secret")]);
    assert!(!node.exit().success());
    node.logs("`resp.password`");
    assert_eq!(
        node.log_lines("redis.password"),
        node.log_lines("`resp.password`")
    );
}

/// A client that trusts only this certificate, if the handshake succeeds.
#[expect(deprecated, reason = "the product uses this provider too")]
pub(crate) fn connect_with_tls(
    port: SocketAddr,
    trusted: &rcgen::Certificate,
) -> Option<Client<impl Read + Write + use<>>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let mut tls =
        rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let mut stream = TcpStream::connect(port).unwrap();
    tls.complete_io(&mut stream).ok()?;
    Some(Client(BufReader::new(rustls::StreamOwned::new(
        tls, stream,
    ))))
}

#[test]
fn sighup_reloads_a_usable_certificate_and_open_connections_continue() {
    let files = tempfile::tempdir().unwrap();
    let [certificate, key] =
        ["certificate.pem", "key.pem"].map(|name| files.path().join(name).display().to_string());
    let [old, new] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
    std::fs::write(&certificate, old.cert.pem()).unwrap();
    std::fs::write(&key, old.signing_key.serialize_pem()).unwrap();
    let (mut node, port) = spawn(&[
        ("HEADCOUNT_RESP_TLS_CERTIFICATE", &certificate),
        ("HEADCOUNT_RESP_TLS_KEY", &key),
    ]);
    node.ready();
    let mut first = connect_with_tls(port, &old.cert).unwrap();
    assert_eq!(first.call("INCR n"), ":1");

    std::fs::write(&certificate, new.cert.pem()).unwrap();
    node.signal(Signal::HUP);
    node.logs("keeps its current TLS certificate: setting `resp.tls_key`");
    assert_eq!(
        connect_with_tls(port, &old.cert).unwrap().call("INCR n"),
        ":2"
    );

    std::fs::write(&key, new.signing_key.serialize_pem()).unwrap();
    node.signal(Signal::HUP);
    node.logs("the TLS certificate was reloaded");
    assert_eq!(
        connect_with_tls(port, &new.cert).unwrap().call("INCR n"),
        ":3"
    );
    assert_eq!(first.call("INCR n"), ":4");
    assert!(!node.log().contains("is not valid at this time"));

    let mut expired = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    std::fs::write(
        &certificate,
        expired.self_signed(&new.signing_key).unwrap().pem(),
    )
    .unwrap();
    node.signal(Signal::HUP);
    node.logs("is not valid at this time");
}

#[test]
fn sighup_does_not_end_a_node_without_a_certificate() {
    let (mut node, port) = spawn(&[]);
    node.ready();
    node.signal(Signal::HUP);
    node.logs("has no TLS certificate to reload");
    assert_eq!(Client::connect(port).call("PING"), "+PONG");
}
