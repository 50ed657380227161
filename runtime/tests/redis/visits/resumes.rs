//! Resumed sessions and the info of rosters, where Redis or a node fails.

use headcount::DisconnectReason;

use super::{start, start_sweeper, table, until_away};
use crate::proxy::Proxy;
use crate::redis_server::{Server, until};

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_returns_does_not_restore_a_session_that_was_resumed() {
    for (is_lost, has_ended) in [(false, false), (false, true), (true, false)] {
        let mut server = Server::start().await;
        let proxy = Proxy::start(&server).await;
        let (cut_off, other) = (
            start("cut-off", proxy.options()).await,
            start_sweeper(&server).await,
        );
        let (here, there) = (table(&cut_off), table(&other));
        let old = here.try_track("ann", &1, 1).await.unwrap().unwrap();
        proxy.set_down(true);
        server.expire_lease("cut-off").await;
        until_away(&there, "ann", &[true]).await;
        let mut new = Some(there.resume("ann", old.token()).await.unwrap().0);
        if let Some(new) = new.take_if(|_| has_ended) {
            new.end().await.unwrap();
        }
        if is_lost {
            server.kill();
            server.restart().await;
            until_away(&there, "ann", &[false]).await;
        }
        proxy.set_down(false);

        assert_eq!(old.ended().await, DisconnectReason::Resumed);
        until_away(&here, "ann", if has_ended { &[] } else { &[false] }).await;
        if let Some(new) = new {
            new.update(&2).await.unwrap();
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn members_restore_the_info_although_its_writer_has_left() {
    for joins_later in [false, true] {
        let mut server = Server::start().await;
        let (writer, member) = (
            start("writer", server.options()).await,
            start("member", server.options()).await,
        );
        let (here, there) = (table(&writer), table(&member));
        let ann = here.track("ann", &1).await.unwrap();
        here.set_info(&"old").await.unwrap();
        if joins_later {
            here.set_info(&"new").await.unwrap();
        }
        let _bob = there.track("bob", &1).await.unwrap();
        if !joins_later {
            here.set_info(&"new").await.unwrap();
        }
        ann.end().await.unwrap();
        writer.leave().await.unwrap();
        // Its subscription follows the notice of the info on one connection.
        let mut updates = there.watch().await.unwrap();
        updates.recv().await.unwrap();

        server.kill();
        server.restart().await;
        let tables = member.rosters::<String>("table");
        until("the info is restored", async || {
            matches!(tables.get("table").await, Ok(Some(it)) if it.info.as_deref() == Some("new"))
        })
        .await;
    }
}
