//! No call waits for another caller, or for a server that has none of its sockets.

use std::pin::pin;

use futures::future::maybe_done;
use headcount::Node;
use headcount::config::Limits;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::nodes::{TIMEOUT, nodes};

cases! { a_caller_that_stops_polling_does_not_block_the_opening_of_rooms }

async fn a_caller_that_stops_polling_does_not_block_the_opening_of_rooms<B: Backend>() {
    let nodes = B::start(Limits::default()).await;
    let mut stalled = pin!(maybe_done(nodes.rooms(0, "/")));
    let _ = futures::poll!(&mut stalled);
    let open = async |name| {
        timeout(TIMEOUT, nodes.rooms(0, name))
            .await
            .unwrap()
            .unwrap()
    };
    open("/other").await;
    let _alice = open("/").await.connect("alice", "").await.unwrap();
    stalled.as_mut().await;
    let rooms = stalled.take_output().unwrap().unwrap();
    assert_eq!(rooms.all().local().ids().await.unwrap(), ["alice"]);
}

#[tokio::test]
async fn rooms_open_while_another_thread_drops_their_last_handle() {
    let [node]: [Node; 1] = nodes(Limits::default()).await;
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                for _ in 0..2000 {
                    headcount::block_on(node.rooms("/")).unwrap();
                }
            });
        }
    });
}

#[cfg(feature = "redis")]
mod beside_a_crashed_server_on_redis {
    use std::time::Duration;

    use headcount::config::Limits;
    use headcount::{RoomsError, SocketEvent};
    use runtime_harness::wire::Client;

    use crate::backend::OverRedis;
    use crate::clients::{client, open_rooms, servers};
    use crate::nodes::TIMEOUT;
    use crate::redis_server::LEASE;
    use crate::virtual_time;

    #[macro_harness::needs_redis]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_operations_on_its_own_sockets_fail() {
        let (mut nodes, rooms) = servers::<OverRedis>().await;
        let bob = client(&rooms, 1, "bob", &["user:bob"]).await;
        let _carol = client(&rooms, 2, "carol", &["user:carol"]).await;
        // Its lease outlasts the test.
        nodes.nodes.pop().unwrap().kill();
        let here = &rooms[0];
        here.to("user:bob").join(["red", "blue"]).await.unwrap();
        here.to("user:bob").leave("blue").await.unwrap();
        assert_eq!(bob.rooms(), ["red", "user:bob"]);
        here.to("user:bob").disconnect().await.unwrap();
        assert!(bob.disconnect_reason().is_some());

        let kicks = [here.to("carol"), here.to("user:carol"), here.all()]
            .map(<headcount::rooms::Selection>::disconnect);
        for kick in futures::future::join_all(kicks).await {
            assert!(matches!(kick, Err(RoomsError::NotAll { .. })), "{kick:?}");
        }
    }

    #[macro_harness::needs_redis]
    #[tokio::test]
    async fn an_ask_waits_only_for_a_slow_client_even_if_it_has_left_the_room() {
        let mut nodes = OverRedis::with_lease(Limits::default(), LEASE).await;
        let rooms = open_rooms(&nodes).await;
        let mut bob = client(&rooms, 1, "bob", &["lobby"]).await;
        nodes.nodes.pop().unwrap().kill();
        // A node without a listed socket has 450 ms to answer a probe, so time stops while Redis stalls.
        let mut redis = Client::connect(([127, 0, 0, 1], nodes.server.port).into());
        let catch_up = move || drop(redis.call("PING"));
        virtual_time::run_in_step_with(catch_up, async {
            let mut acks = rooms[0].to("lobby").ask("ready?", TIMEOUT).await.unwrap();
            let reply = async {
                let Some(SocketEvent::Packet(packet)) = bob.recv().await else {
                    panic!("no packet");
                };
                bob.leave("lobby").await.unwrap();
                tokio::time::sleep(Duration::from_millis(700)).await;
                packet.reply("yes");
            };
            let (first, ()) = tokio::join!(acks.recv(), reply);
            assert_eq!(first, Some(("bob".into(), "yes".into())));
            assert_eq!(acks.recv().await, None);
            assert_eq!(acks.missing().count(), 0);
        })
        .await;
    }
}
