//! Property tests that send random commands through a pipe with a capacity of a few bytes.

use std::sync::Arc;

use cluster_harness::wait::until;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestRunner;
use redis::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::node::server_state;
use super::{encode_request, run};
use crate::ServerState;
use crate::commands;
use crate::connection::clients::{Client, ClientGuard};
use crate::connection::serve;
use headcount::{Config, Node};

const SAMPLE_ARGS: &str = "a a a b b  0 0 1 1 2 3 -1 -2 1.5 -inf (1 9223372036854775807 \
                           -9223372036854775808 * [ nx xx gt ch incr get ex px pxat keepttl ifeq \
                           count match type rank limit rev byscore withscores left channels \
                           numsub list info setname auth \r\n \0shard:";

/// Commands that may block forever or close the connection.
const EXCLUDED: [&str; 6] = ["blpop", "brpop", "blmpop", "wait", "waitaof", "quit"];

fn request() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let names: Vec<&str> = commands::all()
        .iter()
        .map(|command| command.name)
        .filter(|name| !EXCLUDED.contains(name))
        .collect();
    let name = prop_oneof![12 => select(names), 3 => select(&["multi", "exec", "reset", "zadd", "rpush", "sadd", "no"][..])];
    let args = vec(select(SAMPLE_ARGS.split(' ').collect::<Vec<_>>()), 0..5);
    let key = prop::option::weighted(0.7, select(&["a", "b"][..]));
    (name, key, args).prop_map(|(name, key, args)| {
        [name]
            .into_iter()
            .chain(key)
            .chain(args)
            .map(Vec::from)
            .collect()
    })
}

/// Sends these bytes, half-closes the connection, and returns everything that the client receives.
async fn round_trip(server: &Arc<ServerState>, bytes: &[u8], pipe_bytes: usize) -> Vec<u8> {
    let (client_end, server_end) = tokio::io::duplex(pipe_bytes);
    let guard = ClientGuard::new(
        server,
        Client::new(server, server.clients.next_id(), None, None),
    );
    let ((mut reading, mut writing), mut output) = (tokio::io::split(client_end), Vec::new());
    let send = async {
        writing.write_all(bytes).await.unwrap();
        writing.shutdown().await.unwrap();
    };
    let (.., read) = tokio::join!(
        serve(Box::new(server_end), guard),
        send,
        reading.read_to_end(&mut output)
    );
    read.unwrap();
    output
}

#[test]
fn every_request_gets_one_complete_reply_and_no_state_leaks() {
    let node = run(Node::builder("a").listen("127.0.0.1:0").start()).unwrap();
    run(node.ready()).unwrap();
    let outcome = TestRunner::default().run(
        &(vec(request(), 0..120), 1_usize..300),
        |(mut requests, pipe_bytes)| {
            requests.extend([
                vec![b"reset".to_vec()],
                vec![b"flushall".to_vec()],
                vec![b"echo".to_vec(), b"end".to_vec()],
            ]);
            let server = server_state(&node, &Config::default());
            let output = run(round_trip(
                &server,
                &requests
                    .iter()
                    .flat_map(|args| encode_request(args))
                    .collect::<Vec<_>>(),
                pipe_bytes,
            ));
            let (mut parser, mut rest) = (redis::Parser::new(), &output[..]);
            let replies: Vec<Value> =
                std::iter::from_fn(|| parser.parse_value(&mut rest).ok()).collect();
            prop_assert_eq!(replies.last(), Some(&Value::BulkString(b"end".to_vec())));
            // These commands reply once per name, and also deliver messages.
            if requests.iter().any(|args| args[0].ends_with(b"subscribe")) {
                prop_assert!(replies.len() >= requests.len());
            } else {
                prop_assert_eq!(replies.len(), requests.len());
            }
            let mut stats = node.stats().presence;
            server.handle.add_to_stats(&mut stats);
            prop_assert_eq!((stats.subscriptions, stats.resp_connections), (0, 0));
            Ok(())
        },
    );
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
    // The log carries the replies to atomic commands, which are stored until a gossip round drops them.
    run(until("no call is open", async || {
        node.stats().presence.open_calls == 0
    }));
}
