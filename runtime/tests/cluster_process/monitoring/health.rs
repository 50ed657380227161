//! Node health, as probes, Sentinel clients, the dashboard and `headcount doctor` see it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use rustix::process::Signal;
use serde_json::Value;

use crate::redis_cluster::{FIXED_VOTERS, PRIMARY, servers};
use crate::wait::blocking_until;

#[test]
fn a_node_without_a_majority_sends_its_data_clients_elsewhere_and_keeps_the_others() {
    let settings = format!("{PRIMARY}\ndetection_time = '3s'");
    let [a, b, c] = servers([&*settings; 3]);
    a.until_diagnosed("no problems");
    let [mut owner, mut subscriber, mut publisher, mut cache] = [(); 4].map(|()| a.connect());
    cache.call("GET session");
    owner.call("OWNED SADD online alice");
    subscriber.call("SUBSCRIBE news");
    b.node.pause();
    c.node.pause();
    assert_eq!(cache.read_reply(), "closed");
    assert_eq!(["/health", "/ready"].map(|it| a.get(it).0), [200, 503]);
    assert!(a.call("ROLE").contains("slave") && a.call("SENTINEL MASTERS").contains("o_down"));
    for command in ["SENTINEL GET-MASTER-ADDR-BY-NAME test", "SCARD online"] {
        assert!(a.call(command).starts_with("-TRYAGAIN"), "{command}");
    }
    assert!(owner.call("GET session").starts_with("-TRYAGAIN"));
    for command in ["OWNED SADD online bob", "TRACK lobby bob {}"] {
        assert_eq!(owner.call(command), ":1", "{command}");
    }
    assert_eq!(publisher.call("PRESENCECOUNT lobby"), "*[:1 :1]");
    assert_eq!(publisher.call("PUBLISH news hello"), ":1");
    assert!(subscriber.read_reply().contains("hello"));
    a.until_metric("headcount_serving 0");
    a.until_diagnosed("there is no majority");
    b.node.signal(Signal::CONT);
    c.node.signal(Signal::CONT);
    blocking_until("it serves again", || {
        a.get("/ready").0 == 200 && a.call("ROLE").contains("master")
    });
    blocking_until("its entries are everywhere", || {
        b.call("SCARD online") == ":2"
    });
}

#[test]
fn doctor_reports_a_recovery_from_the_loss_of_most_voters_state() {
    let [a, mut b, mut c] = servers([FIXED_VOTERS; 3]);
    let doctor = format!("doctor {}", a.node.address());
    let is_reported = || a.try_tool(&doctor).1.contains("results may have repeated");
    a.until_diagnosed("no problems");
    assert!(!is_reported());
    for server in [&mut b, &mut c] {
        server.crash();
        fs::remove_file(server.path(&format!("{}/consensus", server.node.plan.name))).unwrap();
    }
    b.restart();
    c.restart();
    blocking_until("it is reported", is_reported);
}

#[test]
fn a_node_whose_voters_may_wait_for_it_is_ready() {
    let mut a = crate::redis_cluster::Server::spawn(crate::process::Plan::new("a"), FIXED_VOTERS);
    a.node.ready();
    a.until_metric("headcount_serving 0");
    assert_eq!(a.get("/ready").0, 200);
}

#[test]
fn sentinel_lists_the_other_nodes_under_their_advertised_names() {
    let [a, b] = servers(
        ["a", "b"]
            .map(|it| format!("{PRIMARY}\nresp.advertise = '{it}.test:7'"))
            .each_ref()
            .map(String::as_str),
    );
    b.until_reply(
        "SENTINEL GET-MASTER-ADDR-BY-NAME test",
        r#"*["a.test" "7"]"#,
    );
    b.until_reply(
        "SENTINEL SENTINELS test",
        r#"*[*["name" "a.test:7" "ip" "a.test" "port" "7" "flags" "sentinel"]]"#,
    );
    blocking_until("b is a replica", || {
        a.call("SENTINEL REPLICAS test")
            .starts_with(r#"*[*["name" "b.test:7""#)
    });
}

#[test]
fn sentinel_stops_offering_a_crashed_primary_before_an_election() {
    let [mut a, b, c] = servers([PRIMARY; 3]);
    let name = format!("\"{}\"", a.redis);
    let port = format!("\"{}\"", a.redis.rsplit(':').next().unwrap());
    assert!(b.call("SENTINEL MASTERS").contains(&port));
    c.node.pause();
    a.crash();
    blocking_until("it is no longer the master", || {
        !b.call("SENTINEL MASTERS").contains(&port)
    });
    let replicas = b.call("SENTINEL REPLICAS test");
    let is_flagged = replicas.contains("slave,disconnected");
    assert!(is_flagged || !replicas.contains(&name), "{replicas}");
}

#[test]
fn differing_settings_are_logged_and_diagnosed() {
    let [a, b] = servers([PRIMARY, "grace = '9m'\nresp.mode = 'local'"]);
    for server in [&a, &b] {
        server.node.logs("the Redis port of b is in local mode");
        server.node.logs("a setting differs between nodes: `grace`");
        server.until_diagnosed("`grace` differs: 540s on b; 600s on a");
        server.until_diagnosed("can take the same job or lock: b");
    }
}

#[test]
fn ask_uses_a_configuration_file_and_doctor_checks_it() {
    let [a] = servers([""]);
    let mut ask = crate::process::program();
    ask.args(["ask", "--config"])
        .arg(a.path("a.toml"))
        .args([a.node.address(), "PING"]);
    assert!(ask.output().unwrap().status.success());
    a.tool_succeeds("doctor", "no problems");
    for (settings, expected) in [
        ("lisen = 1", "listen"),
        (
            "listen = '192.0.2.1:7946'",
            "PROBLEM  there is no cluster key",
        ),
        ("voters = ['a', 'b']", "Name three voters"),
        (
            "resp = { listen = '127.0.0.1:1', acl_file = 'missing' }",
            "resp.acl_file",
        ),
    ] {
        fs::write(a.path("a.toml"), settings).unwrap();
        a.tool_fails("doctor", expected);
    }
}

#[test]
fn doctor_reports_two_settings_with_the_same_port() {
    let [a] = servers([""]);
    let configure = |line| {
        let settings = format!("listen = '127.0.0.1:7946'\n{line}");
        fs::write(a.path("a.toml"), settings).unwrap();
    };
    for (line, expected) in [
        ("http = '127.0.0.1:7946'", "`listen` and `http` both use"),
        (
            "resp = { listen = '0.0.0.0:7946', password = 'secret' }",
            "`listen` and `resp.listen` both use",
        ),
        (
            "resp = { listen = '[::]:7946', password = 'secret' }",
            "`listen` and `resp.listen` both use",
        ),
    ] {
        configure(line);
        a.tool_fails("doctor", expected);
    }
    for line in [
        "http = '127.0.0.2:7946'",
        "http = '127.0.0.1:7946-7948'",
        "http = '127.0.0.1:0'\nresp.listen = '127.0.0.1:0'",
    ] {
        configure(line);
        a.tool_succeeds("doctor", "no problems");
    }
}

#[test]
fn doctor_reports_a_key_file_that_all_users_can_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, crate::membership::keys::keygen()).unwrap();
    let [a] = servers([&format!("keys_file = '{}'", file.path().display())]);
    for (mode, is_reported) in [(0o640, false), (0o644, true)] {
        fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        for line in ["doctor", &format!("doctor {}", a.node.address())] {
            let output = a.try_tool(line).1;
            assert_eq!(output.contains("chmod o-r"), is_reported, "{output}");
        }
    }
}

#[test]
fn sighup_reloads_the_passwords_unless_the_file_is_invalid() {
    let [a] = servers([""]);
    let settings = fs::read_to_string(a.path("a.toml")).unwrap();
    for (line, logged) in [
        (
            "resp.users = ['web:old', 'web:new']",
            "users of the Redis port were reloaded",
        ),
        ("resp.users = ['web']", "keeps its current users"),
    ] {
        fs::write(a.path("a.toml"), format!("{settings}\n{line}")).unwrap();
        a.node.signal(Signal::HUP);
        a.node.logs(logged);
        assert_eq!(
            ["AUTH web old", "AUTH web new"].map(|it| a.call(it)),
            ["+OK"; 2]
        );
        assert!(a.call("GET a").starts_with("-NOAUTH"));
    }
}

#[test]
fn the_overview_names_the_primary_and_the_most_read_key() {
    let [a] = servers([PRIMARY]);
    let mut client = a.connect();
    blocking_until("the reads are counted", || {
        for _ in 0..100 {
            client.call("GET popular");
        }
        let overview: Value = serde_json::from_str(&a.get("/overview").1).unwrap();
        overview["primary"] == "a" && overview["most_read_keys"][0]["name"] == "popular"
    });
}
