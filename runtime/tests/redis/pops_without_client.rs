//! Blocking pops on a Redis that has no `CLIENT` command, or does not allow it.

use std::time::Duration;

use headcount::Presence as _;

use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, Server, until};

const RESTRICTIONS: [&str; 3] = [
    "--rename-command CLIENT ",
    "--user default on nopass ~* &* +@all -client",
    // This allows `CLIENT ID`, but not `CLIENT UNBLOCK`.
    "--user default on nopass ~* &* +@all -@admin",
];

#[macro_harness::needs_redis]
#[tokio::test]
async fn pops_work_and_a_cancelled_one_loses_nothing() {
    futures::future::join_all(RESTRICTIONS.map(|restriction| async move {
        let server = Server::start_with(&restriction.split(' ').collect::<Vec<_>>()).await;
        let proxy = Proxy::start(&server).await;
        let options = server.options().host("127.0.0.1", proxy.port);
        let redis = options.connect().await.unwrap();
        redis.rpush("jobs", "one").await.unwrap();
        let popped = redis.blpop("jobs", DEADLINE).await;
        assert_eq!(popped, Ok(Some(("jobs".into(), "one".into()))));

        redis.rpush("jobs", "two").await.unwrap();
        proxy.hold_at("BLPOP");
        let taken = until("it is popped", || async {
            redis.llen("jobs").await == Ok(0)
        });
        tokio::select! {
            popped = redis.blpop("jobs", Duration::ZERO) => panic!("{popped:?}"),
            () = taken => {}
        }
        // The cancellation reaches Redis before the reply reaches the node.
        for _ in 0..5 {
            redis.llen("jobs").await.unwrap();
        }
        proxy.release();
        until("it is pushed back", || async {
            redis.llen("jobs").await == Ok(1)
        })
        .await;

        let is_blocked = || async { !server.info("clients").await.contains("blocked_clients:0") };
        tokio::select! {
            popped = redis.blpop("empty", Duration::ZERO) => panic!("{popped:?}"),
            () = until("it blocks", is_blocked) => {}
        }
        until("the cancelled pop ends", || async { !is_blocked().await }).await;
    }))
    .await;
}
