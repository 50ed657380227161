//! Alerts for nodes that turn clients away. `port_health` tests the details of each condition.

use std::fs;

use super::until_reported;
use crate::monitoring::port_health::{DAY, TlsServer, server_with_users};
use crate::redis_cluster::servers;

#[test]
#[ignore = "needs promtool"]
fn the_connection_limit_is_reported() {
    let [a] = servers(["resp.max_connections = 8"]);
    let _clients = [(); 9].map(|()| a.connect());
    until_reported(&a, &["RefusingClients"], "connection limit");
}

#[test]
#[ignore = "needs promtool"]
fn a_certificate_is_reported_before_and_after_it_expires() {
    let tls = TlsServer::start();
    tls.renew(&[3 * DAY]);
    until_reported(&tls.server, &["CertificateExpiring"], "expires soon");
    tls.renew(&[2]);
    until_reported(&tls.server, &["CertificateInvalid"], "it has expired");
}

#[test]
#[ignore = "needs promtool"]
fn an_acl_file_that_is_invalid_or_changed_is_reported_without_a_reload() {
    let (a, file) = server_with_users();
    for (users, diagnosis) in [
        ("usr web", "line 1"),
        ("user web on >new", "was not reloaded"),
    ] {
        fs::write(&file, users).unwrap();
        until_reported(&a, &["CredentialsNotLoaded"], diagnosis);
    }
    a.call("ACL LOAD");
    a.until_diagnosed("no problems");
}
