//! An actor that blocks its thread, and what an operator sees of it.

use std::process::Command;
use std::sync::{Barrier, LazyLock};
use std::time::Duration;

use actix::{Actor, Context, Handler, Message};
use headcount::actors::{Calls, Here, Hosted};
use serde::{Deserialize, Serialize};

use crate::monitoring::http::get;
use crate::process::{Node, Plan, free_address};

/// If set, the test acts as the host. The value is its HTTP address.
const HOST_ENV: &str = "HOST_OF_A_BLOCKED_ACTOR";

static RELEASE: LazyLock<Barrier> = LazyLock::new(|| Barrier::new(2));

struct Worker;

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
enum Work {
    Nothing(String),
    Block,
    Panic,
}

impl Actor for Worker {
    type Context = Context<Self>;
}

impl Handler<Work> for Worker {
    type Result = ();

    fn handle(&mut self, work: Work, _: &mut Context<Self>) {
        match work {
            Work::Nothing(_) => {}
            Work::Block => _ = RELEASE.wait(),
            Work::Panic => panic!("as requested"),
        }
    }
}

impl Hosted for Worker {
    type Saved = ();
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Work>("work");
    }

    fn begin(_: Here<Self>, _: Option<()>) -> Self {
        Self
    }

    fn save(&self) {}
}

/// Takes one step for each line on standard input.
#[tokio::main]
async fn run_host(http: &str) {
    let next_step = || drop(std::io::stdin().lines().next());
    let nothing = || Work::Nothing(String::new());
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let node = runtime_harness::nodes::builder("host");
    let node = node.http(http).start().await.unwrap();
    let workers = node.actors::<Worker>("a:\"b\"");
    let workers = workers.timeout(Duration::from_secs(30));
    let _hosting = workers.host().await.unwrap();
    let stuck = workers.create("stuck").await.unwrap();
    stuck.tell(Work::Block).unwrap();

    next_step();
    for name in (0..20).map(|id| id.to_string()) {
        let worker = workers.create(&name).await.unwrap();
        worker.ask(nothing()).await.unwrap();
        workers.pool(name, 1).join("ann").await.unwrap().hold();
    }
    for _ in 0..3 {
        stuck.tell(Work::Nothing("x".repeat(7 << 20))).unwrap();
    }
    eprintln!("new actors and pools work");

    next_step();
    RELEASE.wait();
    stuck.ask(Work::Panic).await.unwrap_err();
    stuck.ask(nothing()).await.unwrap();
    eprintln!("it has restarted");
    next_step();
}

#[test]
fn a_blocked_actor_is_named_and_counted_and_new_actors_avoid_its_thread() {
    if let Ok(http) = std::env::var(HOST_ENV) {
        return run_host(&http);
    }
    let http = free_address();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["a_blocked_actor_is_named", "--nocapture"]);
    command.env(HOST_ENV, &http);
    let mut host = Node::spawn(Plan::new("host"), command);
    let metric = |name: &str| {
        let prefix = format!(r#"headcount_{name}{{kind="a:\"b\""}} "#);
        let text = get(&http, "/metrics", "").1;
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value
            .unwrap_or_else(|| panic!("{text}"))
            .parse::<u64>()
            .unwrap()
    };
    host.logs(r#"the actor "stuck" of kind "a%3A\"b\"" has blocked its thread"#);

    host.send("\n");
    host.logs("new actors and pools work");
    assert_eq!(
        [
            "actors_running",
            "actor_mailbox_messages",
            "actor_dropped_messages_total"
        ]
        .map(metric),
        [41, 2, 1]
    );

    host.send("\n");
    host.logs("it has restarted");
    assert!(metric("actor_slow_handlers_total") >= 1);
    let overview = get(&http, "/overview", "").1;
    let overview: serde_json::Value = serde_json::from_str(&overview).unwrap();
    let kind = &overview["actors"]["a:\"b\""];
    assert_eq!((&kind["restarts"], &kind["queued"]), (&1.into(), &0.into()));
}
