//! Timeouts that are too long to wait for. The nodes run in real time, and the part under test runs
//! on the test's thread with a paused clock.

use std::time::Duration;

use cluster_harness::wait::until;
use tokio::time::{advance, pause, timeout};

use super::node::start_in_primary_mode;
use super::run;
use crate::connection::ownership::Ownership;
use crate::connection::session::Session;
use crate::execution::watch;
use headcount::Presence as _;

#[test]
fn a_pause_of_its_node_does_not_count_as_a_clients_silence() {
    run(async {
        let server = start_in_primary_mode("a", None).await;
        let liveness_timeout = server.settings.liveness_timeout;
        pause();
        let mut ownership = Ownership::new(&server);
        let added = ownership.write(|store, owner| Ok(store.sadd(owner, b"free", &[b"s1"])?));
        assert_eq!(added.ok(), Some(1));
        ownership.record_activity();
        // Only this thread's clock advances, and the node runs no gossip rounds meanwhile.
        advance(liveness_timeout + server.settings.limits.client_grace).await;
        assert_eq!(ownership.check(), Ok(()));
        assert!(ownership.deadline() > Some(tokio::time::Instant::now()));
        tokio::time::resume();
        assert_eq!(server.presence.sismember("free", "s1").await, Ok(true));
    });
}

#[test]
fn the_primary_releases_a_forwarded_watch_after_an_hour() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    // Not with `run`, whose timeout would end with the paused clock.
    runtime.block_on(async {
        let primary = start_in_primary_mode("a", None).await;
        let other = start_in_primary_mode("b", Some(&primary)).await;
        let peer = other.node.me().node;
        let shared = &primary.store;
        until("the primary is linked", async || {
            shared.read(|store| store.is_primary() && store.is_linked(&peer) == Some(true))
        })
        .await;
        pause();
        let mut session = Session::for_peer(&primary, &peer, 1024);
        assert!(watch::watch(&mut session, &[b"k"]).is_ok());
        let ticket = watch::guard(&mut session).ticket;
        for (minutes, is_watched) in [(59, true), (2, false)] {
            advance(Duration::from_mins(minutes)).await;
            let sweep = timeout(Duration::from_secs(6), watch::sweep(&primary));
            assert!(sweep.await.is_err());
            assert_eq!(primary.watched.is_unchanged(ticket), is_watched);
        }
    });
}
