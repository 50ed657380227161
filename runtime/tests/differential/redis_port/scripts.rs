//! Runs the same Lua scripts on a node and on a real Redis, and compares the replies.

use std::cell::RefCell;

use futures::executor::block_on;
use headcount::config::RespMode;
use headcount::{Node, NodeBuilder};
use proptest::prelude::*;
use proptest::sample::select;
use runtime_harness::nodes;
use runtime_harness::wire::{Client, encode_command};

use super::clients;
use crate::reference::Redis;
use crate::runner;

/// One script on each line. In a script with a shebang, `\n` stands for a line break.
const SCRIPTS: &str = include_str!("scripts.txt");

/// Applies each function that takes a pattern. Errors are compared by their message.
const MATCH_ALL_WAYS: &str = "
    local text, pattern = ARGV[1], ARGV[2]
    local function attempt(...)
        local results = {pcall(...)}
        return results[1] and results or (results[2]:gsub('^user_script:%d+: ', ''))
    end
    local function all_matches()
        local all = {}
        for first, second in text:gmatch(pattern) do all[#all + 1] = {first, second} end
        return all
    end
    return {
        attempt(string.find, text, pattern), attempt(string.match, text, pattern, 2),
        attempt(string.gsub, text, pattern, '<%1>'), attempt(string.gsub, text, pattern, type),
        attempt(all_matches),
    }";

fn primary() -> Node {
    let mut config = nodes::config("one");
    config.resp.listen = Some("127.0.0.1:0".to_owned());
    config.resp.mode = RespMode::Primary;
    config.resp.script_timeout = std::time::Duration::from_secs(10);
    let node = block_on(NodeBuilder::from(config).start()).unwrap();
    block_on(node.ready()).unwrap();
    node
}

/// The replies of both servers. Only Redis puts a position before the errors of library functions.
fn replies(pair: &[RefCell<Client>; 2], command: &[&str]) -> [String; 2] {
    pair.each_ref().map(|client| {
        let mut client = client.borrow_mut();
        let reply = client.send(encode_command(command)).read_reply();
        reply.replace("-ERR user_script:1: ", "-ERR ")
    })
}

#[macro_harness::needs_redis]
#[test]
fn scripts_reply_like_in_redis() {
    let (redis, node) = (Redis::start(), primary());
    let mut differences = Vec::new();
    for protocol in ["2", "3"] {
        let pair = clients(&node, &redis, protocol);
        let mut compare = |command: &[&str]| {
            let [ours, theirs] = replies(&pair, command);
            if ours != theirs {
                differences.push(format!("{command:?}\nhere:     {ours}\nin Redis: {theirs}"));
            }
        };
        for line in SCRIPTS.lines() {
            let line_break = if line.starts_with("#!") { "\n" } else { "\\n" };
            compare(&["FLUSHALL"]);
            compare(&["EVAL", &line.replace("\\n", line_break), "1", "key", "arg"]);
        }
        let digest = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        for command in [
            &["SCRIPT", "FLUSH", "ASYNC"][..],
            &["EVALSHA", digest, "0"],
            &["SCRIPT", "LOAD", "return 1"],
            &["SCRIPT", "EXISTS", digest, "other"],
            &["EVALSHA_RO", &digest.to_uppercase(), "0"],
            &["EVALSHA", "short", "0"],
            &["EVALSHA", digest, "-1"],
            &["EVALSHA", digest, "1"],
            &["EVALSHA", digest, "one"],
            &["EVAL_RO", "return redis.call('GET', 'a')", "0"],
            &["EVAL_RO", "return redis.call('DEL', 'a')", "0"],
            &["EVAL_RO", "#!lua\nreturn 1", "0"],
            &["SCRIPT", "FLUSH", "LATER"],
            &["SCRIPT", "KILL"],
        ] {
            compare(command);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

#[macro_harness::needs_redis]
#[test]
fn string_patterns_match_like_in_redis() {
    let (redis, node) = (Redis::start(), primary());
    let pair = clients(&node, &redis, "2");
    let pieces = "a b . %a %D %s %p % ( ) () (a*) (.-) [ab] [^a] [a-c] [%d-] [] [ ] * + - ? ^ $ %1 \
                  %b() %b %f[a] %f";
    let pieces: Vec<&str> = pieces.split(' ').collect();
    let patterns = prop::collection::vec(select(pieces), 0..6).prop_map(|all| all.concat());
    let outcome = runner(1_000).run(&(r"[aab1 ()\]^$-]{0,8}", patterns), |(text, pattern)| {
        let [ours, theirs] = replies(&pair, &["EVAL", MATCH_ALL_WAYS, "0", &text, &pattern]);
        prop_assert_eq!(ours, theirs);
        Ok(())
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
