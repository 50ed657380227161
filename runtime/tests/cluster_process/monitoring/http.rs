//! A node's HTTP endpoints.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::process::{Node, Plan, free_address};
use crate::wait::blocking_until;

/// Sends a GET request and returns the response's status and body.
pub(crate) fn get(address: &str, path: &str, header: &str) -> (u16, String) {
    let response = send(
        address,
        &format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{header}\r\n"),
    );
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        body.to_owned(),
    )
}

pub(super) fn send(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

fn start(name: &str, http: &str, seeds: &[&Plan]) -> Node {
    Plan::new(name)
        .seeds(seeds.iter().copied())
        .flags(&["--http", http])
        .start()
}

#[test]
fn probes_metrics_and_json_routes_report_the_node_state() {
    let first = Plan::new("a");
    let [http_address, other] = [free_address(), free_address()];
    let mut a = first.clone().flags(&["--http", &http_address]).start();
    let mut b = start("b", &other, &[&first]);
    a.ask("SADD lobby alice bob");
    b.eventually_shows("SCARD lobby", &["(integer) 2"]);
    for address in [&http_address, &other] {
        assert_eq!(get(address, "/health", ""), (200, "ok\n".to_owned()));
        assert_eq!(get(address, "/ready", ""), (200, "ready\n".to_owned()));
    }
    let (status, text) = get(&other, "/metrics", "");
    assert_eq!(status, 200);
    let lines = text.lines().map(|line| Ok(line.to_owned()));
    let scrape = prometheus_parse::Scrape::parse(lines).unwrap();
    let value = |name: &str| {
        let sample = scrape
            .samples
            .iter()
            .find(|sample| sample.metric == name)
            .unwrap_or_else(|| panic!("{name} in {text}"));
        match sample.value {
            prometheus_parse::Value::Counter(value) | prometheus_parse::Value::Gauge(value) => {
                value
            }
            ref other => panic!("{name} is {other:?}"),
        }
    };
    assert_eq!(
        (
            value("headcount_rows"),
            value("headcount_ready"),
            value("headcount_member_up")
        ),
        (2.0, 1.0, 1.0)
    );
    assert!(value("headcount_remote_operations_total") >= 1.0);
    assert_eq!(text.matches("# HELP").count(), scrape.docs.len());
    let members: serde_json::Value = serde_json::from_str(&get(&other, "/members", "").1).unwrap();
    assert_eq!(
        (
            &members[0]["name"],
            &members[1]["name"],
            &members[1]["state"]
        ),
        (&"b".into(), &"a".into(), &"up".into())
    );
    let counters: serde_json::Value =
        serde_json::from_str(&get(&http_address, "/stats", "").1).unwrap();
    assert_eq!(
        (
            &counters["presence"]["rows"],
            &counters["presence"]["owned_rows"]
        ),
        (&2.into(), &0.into())
    );
    let (status, message) = get(&http_address, "/metric", "");
    assert!(status == 404 && message.contains("/metrics"), "{message}");
    for element in 0..101 {
        a.ask(&format!("RPUSH long {element}"));
    }
    let found = |key: &str| json(&http_address, &format!("/key?name={key}"));
    let long = found("long");
    assert_eq!(
        (
            long["count"].as_u64(),
            long["items"].as_array().map(Vec::len)
        ),
        (Some(101), Some(100))
    );
    assert!(found("%00%ff+%26").is_null());
    assert_eq!(get(&http_address, "/key", "").0, 400);
}

#[test]
fn members_and_metrics_show_the_version_of_each_node() {
    let first = Plan::new("a");
    let address = free_address();
    let _a = first.start();
    let mut b = start("b", &address, &[&first]);
    let version = env!("CARGO_PKG_VERSION");
    let column = format!("  version {version}  ");
    b.eventually("MEMBERS", "both versions are known", |lines| {
        lines.len() == 2 && lines.iter().all(|line| line.contains(&column))
    });
    let members = json(&address, "/members");
    assert_eq!(
        [&members[0]["version"], &members[1]["version"]],
        [version; 2]
    );
    let metrics = get(&address, "/metrics", "").1;
    assert!(
        metrics.contains(&format!(
            "\nheadcount_build_info{{version=\"{version}\"}} 1\n"
        )),
        "{metrics}"
    );
}

#[test]
fn metrics_include_resident_memory_and_with_a_data_dir_free_disk_space() {
    let data_dir = tempfile::tempdir().unwrap();
    let [with_disk, without] = [free_address(), free_address()];
    let _a = Plan::new("a")
        .flags(&[
            "--http",
            &with_disk,
            "--data-dir",
            data_dir.path().to_str().unwrap(),
        ])
        .start();
    let mut b = start("b", &without, &[]);
    let gauge = |address: &str, name: &str| {
        let text = get(address, "/metrics", "").1;
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok())
    };
    assert!(gauge(&with_disk, "headcount_disk_free_bytes").unwrap() > 0);
    assert_eq!(gauge(&without, "headcount_disk_free_bytes"), None);
    let before = gauge(&without, "headcount_resident_memory_bytes").unwrap();
    for key in 0..200 {
        assert_eq!(b.ask(&format!("SET k{key} {}", "x".repeat(50_000))), ["OK"]);
    }
    assert!(gauge(&without, "headcount_resident_memory_bytes").unwrap() > before + 5_000_000);
}

#[test]
fn the_overview_reports_that_no_majority_votes_although_the_node_is_ready() {
    let address = free_address();
    let voters = ["--voters", "a,b"];
    let first = Plan::new("a").flags(&voters);
    let mut a = first.clone().flags(&["--http", &address]).start();
    assert!(a.ask("ATOMIC INCR n")[0].contains("TRYAGAIN"));
    assert_eq!(json(&address, "/overview")["lacks_majority"], true);
    assert_eq!(get(&address, "/ready", "").0, 200);
    let _b = Plan::new("b").flags(&voters).seeds([&first]).start();
    a.eventually_shows("ATOMIC INCRBY n 0", &["(integer) 0"]);
    assert_eq!(json(&address, "/overview")["lacks_majority"], false);
}

#[test]
fn the_findings_of_doctor_and_the_name_of_the_cluster_are_served() {
    let address = free_address();
    let voters = ["--voters", "a,b"];
    let plan = Plan::new("a").cluster("staging").flags(&voters);
    let _a = plan.flags(&["--http", &address]).start();
    assert_eq!(json(&address, "/overview")["cluster"], "staging");
    blocking_until("doctor names the remedy", || {
        let diagnosis = json(&address, "/doctor");
        let subject = diagnosis["subject"].as_str().unwrap();
        assert!(subject.contains("in the cluster \"staging\""), "{subject}");
        diagnosis["findings"].as_array().unwrap().iter().any(|it| {
            let remedy = it[0]["remedy"].as_str().unwrap();
            it[0]["is_problem"] == true && it[1][0] == "a" && remedy.contains("reconnect b")
        })
    });
}

fn json(address: &str, path: &str) -> serde_json::Value {
    let (status, text) = get(address, path, "");
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[test]
fn one_node_reports_on_all_nodes_that_are_up() {
    let first = Plan::new("a");
    let http_address = free_address();
    let mut a = first.clone().start();
    let mut b = start("b", &http_address, &[&first]);
    a.ask("OWNED SADD lobby alice");
    b.eventually_shows("SCARD lobby", &["(integer) 1"]);
    let found = json(&http_address, "/all/key?name=lobby");
    for node in ["a", "b"] {
        assert_eq!(
            found[node]["answer"]["items"][0]["owners"][0], "a",
            "{found}"
        );
    }
    let all = json(&http_address, "/all/overview");
    assert_eq!(
        all["a"]["answer"]["busiest_keys"][0]["name"], "lobby",
        "{all}"
    );
    assert_eq!(
        all["b"]["answer"]["busiest_keys"],
        serde_json::json!([]),
        "only local writes are counted"
    );
    assert_eq!(get(&http_address, "/all/key", "").0, 400);
    for path in ["/all", "/all/metrics", "/all/all/stats", "/allstats"] {
        assert_eq!(get(&http_address, path, "").0, 404, "{path}");
    }
    a.kill();
    b.eventually_shows("SCARD lobby", &["(integer) 0"]);
    b.logs("is not responding;");
    let degraded = json(&http_address, "/all/overview");
    assert_eq!(
        degraded["b"]["answer"]["troubles"]["a"], "silent",
        "{degraded}"
    );
    assert!(
        degraded["a"].is_null(),
        "a Down node is not queried: {degraded}"
    );
    let warnings = degraded["b"]["answer"]["warnings"].as_array().unwrap();
    assert!(
        warnings.iter().any(|warning| warning["text"]
            .as_str()
            .unwrap()
            .contains("is not responding;")),
        "{warnings:?}"
    );
}

#[test]
fn a_foreign_host_header_is_refused() {
    let http_address = free_address();
    let _node = start("a", &http_address, &[]);
    let ask = |host: &str| {
        let mut stream = TcpStream::connect(&http_address).unwrap();
        write!(stream, "GET /members HTTP/1.1\r\nHost: {host}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().to_owned()
    };
    for (host, status) in [
        ("localhost:1", "200"),
        ("[::1]:1", "200"),
        ("127.0.0.1", "200"),
        ("foreign.example", "403"),
        ("", "403"),
    ] {
        assert_eq!(ask(host), status, "{host}");
    }
}

#[test]
fn routes_other_than_probes_require_the_configured_token() {
    let http_address = free_address();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("h.toml");
    let start = |settings: &str| {
        std::fs::write(&file, settings).unwrap();
        Plan::new("a")
            .flags(&["--config", file.to_str().unwrap()])
            .spawn()
    };
    let mut node = start(&format!(
        "http = {http_address:?}\nhttp_token = \"correct horse battery\\n\"\n"
    ));
    node.ready();
    assert_eq!(get(&http_address, "/health", "").0, 200);
    for header in [
        "",
        "Authorization: Bearer correct horse batterz\r\n",
        "Authorization: Bearer \r\n",
    ] {
        assert_eq!(get(&http_address, "/metrics", header).0, 401, "{header}");
    }
    assert!(
        send(&http_address, "GET /stats HTTP/1.0\r\n\r\n")
            .contains("\r\nwww-authenticate: Bearer ")
    );
    assert!(
        send(&http_address, "POST /health HTTP/1.0\r\n\r\n").contains("\r\nallow: GET, HEAD\r\n")
    );
    for scheme in ["Bearer", "bearer"] {
        assert_eq!(
            get(
                &http_address,
                "/metrics",
                &format!("Authorization: {scheme} correct horse battery\r\n")
            )
            .0,
            200
        );
    }

    for (settings, message) in [
        (
            "http = \"0.0.0.0:1\"",
            "a loopback address, unless `http_token` is set",
        ),
        (
            "http = \"127.0.0.1:1\"\nhttp_token = \"short\"",
            "must be at least 16 bytes",
        ),
        (&format!("http = {http_address:?}"), "(setting `http`): "),
    ] {
        let mut refused = start(settings);
        assert_eq!(refused.exit().code(), Some(1), "{settings}");
        let error = refused.error();
        assert!(
            error.contains(message) && !error.contains("short\""),
            "{error}"
        );
    }
}

#[test]
fn a_probe_does_not_wait_for_idle_connections_to_end() {
    let http_address = free_address();
    let _node = start("a", &http_address, &[]);
    let half = format!("GET /stats HTTP/1.1\r\nCookie: {}", "x".repeat(30_000));
    let requests = ["", &half, "GET /metrics HTTP/1.0\r\n\r\n"]
        .into_iter()
        .cycle()
        .take(600);
    let connect = |sent: &str| {
        let mut stream = TcpStream::connect(&http_address).unwrap();
        stream.write_all(sent.as_bytes()).unwrap();
        stream
    };
    let mut others: Vec<TcpStream> = requests.map(connect).collect();
    assert_eq!(
        [
            get(&http_address, "/health", "").0,
            get(&http_address, "/ready", "").0
        ],
        [200, 200]
    );
    // This connection is still served, although 100 idle ones were opened between it and the
    // probes.
    write!(others[450], "GET /health HTTP/1.0\r\n\r\n").unwrap();
    assert!(
        std::io::read_to_string(&others[450])
            .unwrap()
            .ends_with("ok\n")
    );
}
