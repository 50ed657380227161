//! Stream commands, mixed with commands of other types on the same keys.
//!
//! Trimming with `~` is only used where it removes nothing, because Redis removes whole blocks of
//! entries. `*` is only used after an id in the future, where it does not depend on the clock.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;

/// A lowercase word is a placeholder for one of its [`choices`].
const TEMPLATES: &[&str] = &[
    "XADD k new v v",
    "XADD k new v v v v",
    "XADD k next v v ; XADD k next v v ; XADD k next v v",
    "XADD k 1-* v v ; XADD k 2-* v v ; XADD k 3-* v v ; XADD k 5-* v v",
    "XADD k NOMKSTREAM new v v",
    "XADD k trim next v v",
    "XADD k trim NOMKSTREAM trim new v v",
    "XADD a 9999999999999-* v v ; XADD a * v v",
    "XADD k new v v v",
    "XADD k MAXLEN 1 new",
    "XTRIM k trim",
    "XTRIM k trim trim",
    "XDEL k id",
    "XDEL k id id id",
    "XLEN k",
    "XRANGE k - +",
    "XRANGE k bound bound",
    "XRANGE k bound bound COUNT n",
    "XRANGE k - + COUNT",
    "XREVRANGE k bound bound",
    "XREVRANGE k + - COUNT n",
    "XREAD STREAMS k after",
    "XREAD COUNT n STREAMS k k after after",
    "XREAD COUNT 1 BLOCK 1 STREAMS k after",
    "XREAD BLOCK -1 STREAMS k after",
    "XREAD COUNT 1 STREAMS",
    "XINFO STREAM k",
    "XINFO STREAM k FULL",
    "XINFO STREAM k FULL COUNT n",
    "MULTI ; XADD k next v v ; EXEC",
    "MULTI ; XTRIM k trim ; XLEN k ; XREAD BLOCK 0 STREAMS k after ; EXEC",
    "TYPE k ; EXISTS k ; DBSIZE ; KEYS * ; TTL k",
    "SCAN 0 COUNT 1000 TYPE stream ; SCAN 0 COUNT 1000 TYPE list",
    "EXPIRE k 1000",
    "DEL k",
    "other",
];

fn choices(word: &str) -> &str {
    match word {
        "k" => "a|a|a|a|b",
        "v" => "a|b|1||\r\n\0",
        "n" => "0|1|1|2|3|-1|x",
        "next" => "1-*|2-*|3-*|5-*|7-*",
        "new" => "0-0|0-*|0|1|1-1|2-0|2-1|3|4-*|5-2|6-65000|8|x|1-|-|+|*-1|1-2-3",
        "id" => "0|1|1-1|1-2|2|2-1|3-0|5|5-1|7|1-65536|18446744073709551615|x|+",
        "after" => "0|0|0-0|1|1-1|2-99999|5|$|18446744073709551615-18446744073709551615|x|-",
        "bound" => {
            "-|-|+|+|0|1|1-1|2|3-0|5|(0-0|(1|(1-1|(2-0|(5|2-70000|(2-65535|99999999999999999|\
             (18446744073709551615-18446744073709551615|18446744073709551616|(-|(|x"
        }
        "trim" => {
            "MAXLEN 0|MAXLEN 1|MAXLEN 2|MAXLEN = 3|maxlen 5|MAXLEN ~ 1000|MAXLEN -1|MAXLEN x|\
             MINID 0|MINID 2|MINID = 2-1|MINID 2-70000|MINID 6|MINID 99999999999999999|MINID x|\
             MINID ~ 0 LIMIT 5|MAXLEN 1 LIMIT 5|MAXLEN ~ 1 LIMIT -1|LIMIT 5"
        }
        "other" => {
            "SET b 1|RPUSH b 1|SADD b 1|GET a|INCR a|LLEN a|LRANGE a 0 -1|LPOP a|RPUSHX a 1|\
             LTRIM a 1 0|LREM a 0 1|HGET a 1|SCARD a|ZCARD a|SETNX b 1"
        }
        literal => literal,
    }
}

fn stream_sequences() -> impl Strategy<Value = Vec<String>> {
    let filled = (select(TEMPLATES), any::<[Index; 16]>()).prop_map(|(template, random)| {
        let words = template.split(' ').zip(random.iter().cycle());
        let words = words.map(|(word, at)| *at.get(&choices(word).split('|').collect::<Vec<_>>()));
        words.collect::<Vec<_>>().join(" ")
    });
    prop::collection::vec(filled, 0..50).prop_map(|all| {
        let lines = all.iter().flat_map(|it| it.split(" ; "));
        lines.map(str::to_owned).collect()
    })
}

/// Removes the statistics of Redis's radix tree from a reply to `XINFO`.
fn without_tree_sizes(line: &str, mut reply: Frame) -> Frame {
    if let Frame::Aggregate(_, items) = &mut reply
        && line.starts_with("XINFO")
    {
        items.drain(2..6);
    }
    reply
}

#[macro_harness::needs_redis]
#[test]
fn streams_reply_like_redis_in_resp2_and_resp3() {
    let (redis, nodes) = (Redis::start(), two_nodes());
    // One of the two nodes is the leader, and the other calls it.
    let pairs = [(0, "2"), (1, "3")].map(|(at, protocol)| clients(&nodes[at], &redis, protocol));
    for pair in pairs {
        let outcome = runner(100).run(&stream_sequences(), |lines| {
            let commands: Vec<Vec<&[u8]>> = lines
                .iter()
                .map(|line| line.split(' ').map(str::as_bytes).collect())
                .collect();
            let [ours, theirs] = pair.each_ref().map(|client| execute(client, &commands));
            for (line, replies) in lines.iter().zip(ours.into_iter().zip(theirs)) {
                let [ours, theirs] = <[_; 2]>::from(replies).map(|it| without_tree_sizes(line, it));
                prop_assert!(
                    ours == theirs,
                    "{line}\nhere:     {ours}\nin Redis: {theirs}"
                );
            }
            Ok(())
        });
        outcome.unwrap_or_else(|failure| panic!("{failure}"));
        // The next node must have all writes of this one before it deletes them.
        assert_eq!(pair[0].borrow_mut().call("WAIT 1 0"), ":1");
    }
}
