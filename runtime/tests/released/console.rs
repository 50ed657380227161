//! Lines for the console, and the replies of the release to them.
//!
//! In a script `a> PING` asks node `a`, and the lines below are its reply. `a?> GET key` asks until that is the reply, because what
//! another node wrote is on its way. `a< message ..` is the next message that `a` prints. In a reply `..` stands for any text, and a
//! last line `..` for any more lines. A line that begins with `#` is a comment.

use crate::process::{Node, Plan, cluster, plans, program};

#[test]
fn data_has_the_replies_of_the_release() {
    play(include_str!("console/data.txt"), &mut cluster(["a"]));
}

#[test]
fn topics_have_the_replies_of_the_release() {
    play(include_str!("console/topics.txt"), &mut cluster(["a"]));
}

#[test]
fn two_nodes_have_the_replies_of_the_release() {
    play(include_str!("console/cluster.txt"), &mut cluster(["a", "b"]));
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_over_a_redis_has_the_replies_of_the_release() {
    let server = crate::server::Server::start().await;
    let plan = Plan::over("a", &format!("redis://127.0.0.1:{}/0", server.port));
    play(include_str!("console/redis.txt"), &mut [plan.start()]);
}

#[test]
fn a_full_node_answers_oom_and_removes_all_the_same() {
    let plan = Plan::new("a");
    let mut command = program();
    command.args(["node", "--name", "a", "--listen", &plan.address]).env("HEADCOUNT_LIMITS_MAX_MEMORY_BYTES", "1MiB");
    let mut node = Node::spawn(plan, command);
    node.ready();
    let value = "v".repeat(700_000);
    play(&format!("a> SET first {value}\nOK\na> SET second {value}\nOK"), std::slice::from_mut(&mut node));
    play("a> SET third v\n(error) OOM ..\na> DEL first\n(integer) 1", &mut [node]);
}

#[test]
fn without_a_majority_a_key_s_home_answers_tryagain() {
    let mut nodes = plans(["a", "b"]).map(|plan| plan.flags(&["--home-requires", "majority", "--voters", "a,b"]).spawn());
    for node in &mut nodes {
        node.ready();
    }
    play("a?> MEMBERS\na .. up ..\nb .. up ..", &mut nodes);
    let [a, b] = nodes;
    b.kill();
    play("a?> MEMBERS\na .. up ..\nb .. down ..\na> LPOP jobs\n(error) TRYAGAIN ..", &mut [a]);
}

/// Feeds a script to nodes and compares their replies.
fn play(script: &str, nodes: &mut [Node]) {
    let names: Vec<String> = nodes.iter().map(|node| node.plan.name.clone()).collect();
    let step = |line| names.iter().enumerate().find_map(|(node, name)| Some((node, Step::of(line, name)?)));
    let mut lines = script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    while let Some(line) = lines.next() {
        let (node, begun) = step(line).unwrap_or_else(|| panic!("{line:?} is for none of {names:?}"));
        let node = &mut nodes[node];
        let reply: Vec<&str> = std::iter::from_fn(|| lines.next_if(|line| step(line).is_none())).collect();
        match begun {
            Step::Ask(command) => {
                let told = node.ask(command);
                assert!(is_reply(&reply, &told), "{line}\n{told:#?} instead of {reply:#?}");
            }
            Step::AskUntil(command) => {
                node.eventually(command, &format!("{reply:#?}"), |told| is_reply(&reply, told));
            }
            Step::Hear(message) => assert_eq!(node.message(), message),
        }
    }
}

/// What a line of a script has a node do.
enum Step<'s> {
    Ask(&'s str),
    AskUntil(&'s str),
    Hear(&'s str),
}

impl<'s> Step<'s> {
    /// The step of the node with this name; none when the line is part of a reply or for another node.
    fn of(line: &'s str, name: &str) -> Option<Self> {
        let (mark, rest) = line.strip_prefix(name)?.split_once(' ')?;
        match mark {
            ">" => Some(Self::Ask(rest)),
            "?>" => Some(Self::AskUntil(rest)),
            "<" => Some(Self::Hear(rest)),
            _ => None,
        }
    }
}

fn is_reply(expected: &[&str], told: &[String]) -> bool {
    let (expected, told) = match expected {
        [lines @ .., ".."] => (lines, &told[..lines.len().min(told.len())]),
        lines => (lines, told),
    };
    expected.len() == told.len() && expected.iter().zip(told).all(|(expected, told)| is_line(expected, told))
}

fn is_line(expected: &str, told: &str) -> bool {
    let Some((begin, end)) = expected.split_once("..") else { return expected == told };
    let Some(rest) = told.strip_prefix(begin) else { return false };
    rest.char_indices().map(|(at, _)| at).chain([rest.len()]).any(|at| is_line(end, &rest[at..]))
}

#[test]
fn new_columns_and_lines_may_come_behind_the_old_and_nowhere_else() {
    let told = |lines: &[&str]| lines.iter().map(|&line| line.to_owned()).collect::<Vec<_>>();
    let expected = ["a .. up ..", "keys:..", ".."];
    assert!(is_reply(&expected, &told(&["a  127.0.0.1:1  up  new", "keys:1", "new:1"])));
    for other in [&["a  127.0.0.1:1  down", "keys:1"][..], &["a  1  up  ", "new:1", "keys:1"], &["a  1  up  "]] {
        assert!(!is_reply(&expected, &told(other)), "{other:?}");
    }
    assert!(!is_reply(&["(integer) 1"], &told(&["(integer) 10"])));
}
