//! How much of a pipeline is executed under one lock acquisition.

use cluster_harness::wait::until;

use super::node::start_in_primary_mode;
use super::run;
use crate::connection::session::Session;
use crate::protocol::parser::RequestParser;

#[test]
fn a_forwarded_batch_ends_once_it_has_written_a_mebibyte() {
    run(async {
        let primary = start_in_primary_mode("a", None).await;
        let other = start_in_primary_mode("b", Some(&primary)).await;
        let peer = other.node.me().node;
        until("the primary is linked", async || {
            (primary.store).read(|store| store.is_linked(&peer) == Some(true))
        })
        .await;
        let mut executed = 0;
        until("the primary serves", async || {
            let mut session = Session::for_peer(&primary, &peer, 1024);
            let mut parser = RequestParser::default();
            // Each writes 400,000 bytes.
            for offset in 3_200_000..3_200_005 {
                let command = format!("SETBIT active {offset} 1\r\n");
                parser.read_buffer().extend_from_slice(command.as_bytes());
            }
            session.execute_all(&mut parser).await;
            drop(
                primary.store.write(|store| {
                    store.run_round(|store| session.stage_batch(&mut parser, store))
                }),
            );
            executed = parser.popped();
            executed > 0
        })
        .await;
        assert_eq!(executed, 3);
    });
}
