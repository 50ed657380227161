//! Nodes that turn clients away: `headcount doctor` names them, and they stay ready.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use headcount_cluster::primitives::limits::MAX_CLIENTS;
use headcount_cluster::{ClientDialer, World};
use rcgen::{Certificate, CertificateParams, KeyPair};
use rustix::process::Signal;
use tempfile::NamedTempFile;

use crate::monitoring::redis_port::connect_with_tls;
use crate::process::Plan;
use crate::redis_cluster::{Server, servers};

pub(crate) const DAY: i64 = 24 * 60 * 60;

const USERS: &str = "user default on nopass ~* &* +@all";

pub(crate) fn server_with_users() -> (Server, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, USERS).unwrap();
    let [server] = servers([&format!("resp.acl_file = '{}'", file.path().display())]);
    (server, file)
}

pub(crate) struct TlsServer {
    pub(crate) server: Server,
    /// The key and the chain.
    file: NamedTempFile,
    first_certificate: Certificate,
}

impl TlsServer {
    pub(crate) fn start() -> Self {
        let file = NamedTempFile::new().unwrap();
        let first_certificate = write_chain(&file, &[15 * DAY]);
        let path = file.path().display();
        let settings = format!("resp.tls_certificate = '{path}'\nresp.tls_key = '{path}'");
        let server = Server::spawn(Plan::new("a"), &settings);
        server.until_diagnosed("no problems");
        Self {
            server,
            file,
            first_certificate,
        }
    }

    pub(crate) fn renew(&self, seconds_left: &[i64]) {
        write_chain(&self.file, seconds_left);
        self.server.node.signal(Signal::HUP);
    }
}

/// Writes a key, and a certificate for each remaining lifetime. Returns the first.
fn write_chain(file: &NamedTempFile, seconds_left: &[i64]) -> Certificate {
    let key = KeyPair::generate().unwrap();
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let issue = |left: &i64| {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(1970, 1, 1)
            + Duration::from_secs(now.saturating_add_signed(*left));
        params.self_signed(&key).unwrap()
    };
    let mut chain: Vec<_> = seconds_left.iter().map(issue).collect();
    let pem: String = chain.iter().map(Certificate::pem).collect();
    fs::write(file, pem + &key.serialize_pem()).unwrap();
    chain.remove(0)
}

#[test]
fn a_redis_port_at_its_connection_limit_is_named() {
    let [a, b] = servers(["", "resp.max_connections = 8"]);
    let _clients = [(); 9].map(|()| b.connect());
    a.until_diagnosed("on b: the node turns new clients away: the Redis port has reached");
    assert_eq!(b.get("/ready").0, 200);
}

#[tokio::test]
async fn a_cluster_port_at_its_client_limit_is_named() {
    let [a, b] = servers([""; 2]);
    let mut dialer = ClientDialer::new(World::real(), "test".into(), vec![b.node.address().into()]);
    let mut clients = Vec::new();
    for _ in 0..MAX_CLIENTS {
        clients.push(dialer.connect_any().await.0.unwrap());
    }
    a.until_diagnosed("on b: the node turns new clients away: the cluster port has reached");
    assert_eq!(b.get("/ready").0, 200);
}

#[test]
fn the_dates_of_the_whole_chain_are_checked_in_a_node_and_in_its_configuration() {
    let tls = TlsServer::start();
    let a = &tls.server;
    for (chain, diagnosis) in [
        (&[13 * DAY][..], "expires soon: within 13 days"),
        (&[-1], "it has expired"),
        (&[90 * DAY, 2 * DAY], "expires soon: within 2 days"),
    ] {
        tls.renew(chain);
        a.until_diagnosed(diagnosis);
        a.tool_fails("doctor", diagnosis);
        assert_eq!(a.get("/ready").0, 200);
    }
    let expiry = a.metric("headcount_resp_certificate_expiry_time_seconds");
    let left = expiry - UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert_eq!(left.div_ceil(DAY.unsigned_abs()), 2);
    fs::write(&tls.file, "").unwrap();
    a.node.signal(Signal::HUP);
    a.until_diagnosed("TLS files: `resp.tls_certificate`");
    tls.renew(&[90 * DAY]);
    a.until_diagnosed("no problems");
}

#[test]
fn a_renewed_certificate_is_loaded_without_a_signal_unless_it_is_invalid() {
    let tls = TlsServer::start();
    let port = tls.server.redis.parse().unwrap();
    write_chain(&tls.file, &[-1]);
    tls.server
        .until_diagnosed("is not valid now: it has expired");
    let mut open = connect_with_tls(port, &tls.first_certificate).unwrap();
    let renewed = write_chain(&tls.file, &[90 * DAY]);
    tls.server.node.logs("has loaded a renewed TLS certificate");
    let mut new = connect_with_tls(port, &renewed).unwrap();
    assert_eq!([open.call("PING"), new.call("PING")], ["+PONG"; 2]);
    tls.server.until_diagnosed("no problems");
}

#[test]
fn a_rejected_certificate_is_a_problem_until_a_client_accepts_it() {
    let tls = TlsServer::start();
    let port = tls.server.redis.parse().unwrap();
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    assert!(connect_with_tls(port, &other.cert).is_none());
    tls.server.until_diagnosed("clients end the TLS handshake");
    let mut client = connect_with_tls(port, &tls.first_certificate).unwrap();
    assert_eq!(client.call("PING"), "+PONG");
    let doctor = format!("doctor {}", tls.server.node.address());
    tls.server.tool_succeeds(&doctor, "no problems");
}

#[test]
fn an_invalid_acl_file_is_a_problem_and_a_failed_login_only_a_note() {
    let (a, file) = server_with_users();
    fs::write(&file, format!("{USERS}\nusr web")).unwrap();
    a.node.signal(Signal::HUP);
    a.until_diagnosed("line 2");
    assert_eq!(a.get("/ready").0, 200);
    fs::write(&file, format!("{USERS}\nuser web on >secret")).unwrap();
    assert_eq!(a.call("ACL LOAD"), "+OK");
    a.until_diagnosed("no problems");
    assert!(a.call("AUTH web wrong").starts_with("-WRONGPASS"));
    a.tool_succeeds(
        &format!("doctor {}", a.node.address()),
        "note     on a: a Redis client failed to log in",
    );
}
