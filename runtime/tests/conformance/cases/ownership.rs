//! `owned()`, `session()`, `acknowledged()`, and what is refused after leaving.

use std::time::Duration;

use headcount::{Ack, Error, Presence};

use crate::backend::Backend;
use crate::behaviour::{AckLevels, Owned, OwnedElements};
use crate::fixture::{Fixture, TIMEOUT, next, some, sorted};

cases![
    dropping_a_sessions_last_handle_removes_only_its_own_entries,
    ephemeral_entries_are_removed_when_their_node_leaves,
    ephemeral_entries_are_removed_when_their_node_crashes,
    commands_fail_after_the_node_has_left,
    atomic_commands_cannot_be_owned,
    list_elements_can_be_owned_if_the_backend_supports_it,
    a_write_waits_for_the_requested_acknowledgements,
];

async fn dropping_a_sessions_last_handle_removes_only_its_own_entries<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let (first, second) = (fixture.any().session(), fixture.any().session());
    first
        .sadd("lobby", ["alice", "both", "shared"])
        .await
        .unwrap();
    second.sadd("lobby", ["both", "bob"]).await.unwrap();
    fixture.any().owned().sadd("lobby", "node's").await.unwrap();
    fixture.any().sadd("lobby", "shared").await.unwrap();
    first.hset("at", "alice", "1").await.unwrap();
    first.hset("at", "taken over", "1").await.unwrap();
    fixture.any().hset("at", "taken over", "2").await.unwrap();
    first.set("string", "v").await.unwrap();
    first.incrby("n", 5).await.unwrap();
    fixture.any().incrby("n", 3).await.unwrap();
    first.hincrby("at", "n", 7).await.unwrap();
    assert_eq!(fixture.any().scard("lobby").await, Ok(5), "others see them");
    let clone = first.clone();
    drop(first);
    assert_eq!(
        fixture.any().get("string").await,
        Ok(some("v")),
        "there is another handle"
    );
    drop(clone);
    fixture
        .until_on_all_nodes("the session's entries are removed", async |node| {
            node.exists("string").await == Ok(0)
                && node.hlen("at").await == Ok(1)
                && node.scard("lobby").await == Ok(4)
                && node.get("n").await == Ok(some("3"))
        })
        .await;
    assert_eq!(
        sorted(fixture.any().smembers("lobby").await.unwrap()),
        ["bob", "both", "node's", "shared"]
    );
    assert_eq!(
        fixture.any().hget("at", "taken over").await,
        Ok(some("2")),
        "overwriting takes ownership"
    );
    drop(second);
    let left = async |node: &B::Presence| {
        sorted(node.smembers("lobby").await.unwrap()) == ["node's", "shared"]
    };
    fixture
        .until_on_all_nodes("the other session's entries are removed", left)
        .await;
}

/// Writes ephemeral entries on the last node, stops it, and checks that the other nodes remove
/// them.
async fn assert_owned_entries_removed<B: Backend>(end: impl AsyncFn(&mut B)) {
    let mut fixture = Fixture::<B>::start().await;
    if B::BEHAVIOUR.owned == Owned::SingleNode {
        return; // The only node takes all data with it.
    }
    {
        let nodes = fixture.backend.nodes();
        let (last, other) = (&nodes[2], &nodes[0]);
        last.owned()
            .sadd("lobby", ["its own", "both"])
            .await
            .unwrap();
        other.owned().sadd("lobby", "both").await.unwrap();
        last.owned().hset("at", "f", "v").await.unwrap();
        last.owned().set("leader", "last").await.unwrap();
        last.owned().set("overwritten", "last").await.unwrap();
        other.set("overwritten", "other").await.unwrap();
        last.owned().incrby("players", 5).await.unwrap();
        other.owned().incrby("players", 3).await.unwrap();
        last.set("shared", "stays").await.unwrap();
    }
    end(&mut fixture.backend).await;
    fixture
        .until_on_all_nodes("its ephemeral entries are removed", async |node| {
            node.exists(["at", "leader"]).await == Ok(0)
                && node.get("players").await == Ok(some("3"))
                && node.smembers("lobby").await.unwrap() == ["both"]
        })
        .await;
    assert_eq!(fixture.any().get("overwritten").await, Ok(some("other")));
    assert_eq!(fixture.any().get("shared").await, Ok(some("stays")));
}

async fn ephemeral_entries_are_removed_when_their_node_leaves<B: Backend>() {
    assert_owned_entries_removed(async |backend: &mut B| drop(backend.leave().await)).await;
}

async fn ephemeral_entries_are_removed_when_their_node_crashes<B: Backend>() {
    assert_owned_entries_removed(async |backend: &mut B| backend.crash().await).await;
}

async fn commands_fail_after_the_node_has_left<B: Backend>() {
    let mut fixture = Fixture::<B>::start().await;
    if B::BEHAVIOUR.owned == Owned::SingleNode {
        return; // This backend cannot leave.
    }
    let mut subscription = fixture.backend.nodes()[2].subscribe("t").await.unwrap();
    let left = fixture.backend.leave().await;
    assert_eq!(next(&mut subscription).await, None);
    assert_eq!(left.get("k").await, Err(Error::Closed));
    assert_eq!(left.set("k", "v").await, Err(Error::Closed));
    assert_eq!(left.owned().sadd("s", "a").await, Err(Error::Closed));
    assert_eq!(left.atomic().incr("n").await, Err(Error::Closed));
    assert_eq!(left.lpop("l").await, Err(Error::Closed));
    assert_eq!(left.blpop("l", TIMEOUT).await, Err(Error::Closed));
    assert_eq!(left.publish("t", "m").await, Err(Error::Closed));
    assert_eq!(left.channels(None).await, Err(Error::Closed));
    assert!(matches!(left.subscribe("t").await, Err(Error::Closed)));
    assert_eq!(fixture.any().exists(["k", "s", "n"]).await, Ok(0));
}

async fn atomic_commands_cannot_be_owned<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for handle in [fixture.any().owned(), fixture.any().session()] {
        assert_eq!(handle.set_nx("k", "v").await, Err(Error::AtomicOwned));
        assert_eq!(
            handle.set_nx_ex("k", "v", 100).await,
            Err(Error::AtomicOwned)
        );
        assert_eq!(handle.getset("k", "v").await, Err(Error::AtomicOwned));
        assert_eq!(
            handle.compare_and_set("k", None, Some(b"v")).await,
            Err(Error::AtomicOwned)
        );
        assert_eq!(
            handle.compare_and_set_ex("k", None, "v", 100).await,
            Err(Error::AtomicOwned)
        );
    }
    assert_eq!(fixture.any().exists("k").await, Ok(0));
}

async fn list_elements_can_be_owned_if_the_backend_supports_it<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let session = fixture.any().session();
    match B::BEHAVIOUR.owned_elements {
        OwnedElements::Yes => {
            assert_eq!(session.rpush("l", ["own", "same"]).await, Ok(2));
            assert_eq!(fixture.any().lpush("l", "same").await, Ok(3));
            drop(session);
            let left =
                async |node: &B::Presence| node.lrange("l", 0, -1).await.unwrap() == ["same"];
            fixture
                .until_on_all_nodes("the session's elements are removed", left)
                .await;
        }
        OwnedElements::Refused => {
            assert!(matches!(
                session.rpush("l", "own").await,
                Err(Error::Backend { .. })
            ));
            assert!(matches!(
                fixture.any().owned().lpush("l", "own").await,
                Err(Error::Backend { .. })
            ));
            assert_eq!(fixture.any().exists("l").await, Ok(0));
        }
    }
}

async fn a_write_waits_for_the_requested_acknowledgements<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let with_ack = |ack| fixture.any().acknowledged(ack, TIMEOUT);
    assert_eq!(with_ack(Ack::Local).incr("n").await, Ok(1));
    let peers = fixture.backend.nodes().len() - 1;
    match B::BEHAVIOUR.ack_levels {
        AckLevels::NoReplicas | AckLevels::Peers => {
            fixture
                .until_on_all_nodes("it is replicated", async |node| {
                    node.get("n").await == Ok(some("1"))
                })
                .await;
            for (n, ack) in [Ack::Peers(peers), Ack::Majority, Ack::All]
                .into_iter()
                .enumerate()
            {
                assert_eq!(
                    with_ack(ack).incr("n").await.map(|sum| sum > 1),
                    Ok(true),
                    "{ack:?}"
                );
                assert_eq!(
                    with_ack(ack).sadd("s", n.to_string()).await,
                    Ok(1),
                    "{ack:?}"
                );
            }
            let too_many = Error::TooFewPeers {
                wanted: peers + 1,
                known: peers,
            };
            assert_eq!(
                with_ack(Ack::Peers(peers + 1)).set("k", "v").await,
                Err(too_many.clone())
            );
            assert_eq!(
                with_ack(Ack::Peers(peers + 1)).set_nx("k", "v").await,
                Err(too_many)
            );
        }
        AckLevels::LocalOnly => {
            for ack in [Ack::Peers(1), Ack::Majority, Ack::All] {
                let presence = fixture.any().acknowledged(ack, Duration::from_millis(1));
                assert!(
                    matches!(presence.set("k", "v").await, Err(Error::Backend { .. })),
                    "{ack:?}"
                );
                assert!(
                    matches!(presence.set_nx("k", "v").await, Err(Error::Backend { .. })),
                    "{ack:?}"
                );
            }
        }
    }
    assert_eq!(
        fixture.any().exists("k").await,
        Ok(0),
        "a refused write has no effect"
    );
}
