//! Atomic commands on real nodes, without faults and when the leader crashes.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount::presence::TryAgain;
use headcount::{Error, LocalPresence, Node, NodeBuilder, Presence};

use crate::nodes::{TIMEOUT, builder, config, join};
use crate::wait::until;

async fn three_nodes(builder: impl Fn(&str) -> NodeBuilder) -> [Node; 3] {
    let a = join(builder("a"), []).await;
    let b = join(builder("b"), [&a]).await;
    let c = join(builder("c"), [&a, &b]).await;
    for node in [&a, &b, &c] {
        until("the nodes meet", async || {
            node.members().current().len() >= 3
        })
        .await;
    }
    [a, b, c]
}

/// Retries while the result is `TryAgain`, and panics on any other error.
async fn retry_ok<T, F: Future<Output = Result<T, Error>>>(call: impl FnMut() -> F) -> T {
    retry(call).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Retries while the result is `TryAgain`, and returns any other result.
async fn retry<T, F: Future<Output = Result<T, Error>>>(
    mut call: impl FnMut() -> F,
) -> Result<T, Error> {
    let tried = async {
        loop {
            match call().await {
                Err(Error::TryAgain(_)) => {}
                result => return result,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, tried)
        .await
        .expect("a result in time")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_job_is_popped_once_although_a_node_crashes() {
    const JOBS: usize = 3_000;
    let [a, b, c] = three_nodes(builder).await;
    for job in 0..JOBS {
        a.presence()
            .rpush(format!("jobs-{}", job % 10), job.to_string())
            .await
            .unwrap();
    }
    let workers: Vec<_> = [&a, &b]
        .into_iter()
        .map(|node| {
            let presence = node.presence();
            tokio::spawn(async move {
                let mut taken = Vec::new();
                for queue in (0..10).map(|n| format!("jobs-{n}")) {
                    while let Some(job) = retry_ok(|| presence.lpop(&queue)).await {
                        taken.push(job);
                    }
                }
                taken
            })
        })
        .collect();
    let on_c = c.presence();
    for _ in 0..50 {
        // A job popped by a node that then crashes is not delivered to another node.
        if let Ok(Some(job)) = on_c.lpop("jobs-9").await {
            a.presence().sadd("taken by c", job).await.unwrap();
        }
    }
    c.kill();
    let mut taken: Vec<_> = a.presence().smembers("taken by c").await.unwrap().to_vec();
    for worker in workers {
        taken.extend(worker.await.unwrap());
    }
    let distinct: BTreeSet<_> = taken.iter().collect();
    assert_eq!(
        (taken.len(), distinct.len()),
        (JOBS, JOBS),
        "each once, none lost"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_from_an_atomic_counter_are_unique() {
    let nodes = three_nodes(builder).await;
    let generated = nodes.iter().map(|node| {
        let ids = node.presence().atomic();
        tokio::spawn(async move {
            let mut generated = Vec::new();
            for _ in 0..200 {
                generated.push(retry_ok(|| ids.incr("id")).await);
            }
            generated
        })
    });
    let mut all = BTreeSet::new();
    for generated in generated.collect::<Vec<_>>() {
        all.extend(generated.await.unwrap());
    }
    assert_eq!(all, (1..=600).collect::<BTreeSet<i64>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_pop_receives_a_remote_push_and_survives_the_leader() {
    let [leader, a, b] = three_nodes(builder).await;
    assert_eq!(a.presence().set_nx("elected", "1").await, Ok(true));
    assert_eq!(a.leader(), Some(leader.me().node));
    let waiting: Vec<_> = (0..8)
        .map(|queue| {
            let presence = b.presence();
            tokio::spawn(async move {
                presence
                    .brpop([format!("q{queue}"), format!("r{queue}")], TIMEOUT)
                    .await
            })
        })
        .collect();
    assert_eq!(
        b.presence().blpop("empty", Duration::from_millis(50)).await,
        Ok(None)
    );
    leader.kill();
    for queue in 0..8 {
        a.presence()
            .lpush(format!("r{queue}"), queue.to_string())
            .await
            .unwrap();
    }
    for (queue, waiting) in waiting.into_iter().enumerate() {
        let (key, job) = waiting.await.unwrap().unwrap().expect("an element");
        assert_eq!(
            (key, job),
            (format!("r{queue}").into(), queue.to_string().into())
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_refused_without_most_of_the_named_voters() {
    let [a, b, c] = three_nodes(|name| {
        let mut config = config(name);
        config.voters = ["a", "b", "c"].map(String::from).into();
        // The refusal comes when this wait ends.
        config.limits.home_wait = Duration::from_secs(10);
        config.into()
    })
    .await;
    let (on_a, on_b) = (a.presence(), b.presence());
    assert!(retry_ok(|| on_a.set_nx_ex("lock", "a", 60)).await);
    assert!(!retry_ok(|| on_b.set_nx("lock", "b")).await);
    b.kill();
    c.kill();
    until("the missing majority is reported", async || {
        match a.presence().set_nx("other", "a").await {
            Err(Error::TryAgain(TryAgain::NoVoters { up: 1, voters: 3 })) => return true,
            Ok(true) | Err(_) => {}
            Ok(false) => panic!("nobody else can have it"),
        }
        a.presence().del("other").await.unwrap();
        false
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_by_a_leader_with_lower_limits_names_the_node_and_the_limit() {
    let mut config = config("small");
    config.limits.max_value_bytes = 4;
    let small = join(config, []).await;
    let large = join(builder("large"), [&small]).await;
    let presence = large.presence();
    let refusal = retry(|| presence.set_nx("lock", "too large there")).await;
    assert!(
        matches!(&refusal, Err(Error::RefusedByHome { home, reason })
            if home == "small" && reason.contains("max_value_bytes")),
        "{refusal:?}"
    );
    assert_eq!(presence.exists("lock").await, Ok(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_survivor_of_two_kills_keeps_a_lock_and_grants_another() {
    let [a, b, c] = three_nodes(builder).await;
    let presence = c.presence();
    assert!(retry_ok(|| presence.set_nx("lock", "c")).await);
    a.kill();
    b.kill();
    assert!(!retry_ok(|| presence.set_nx("lock", "again")).await);
    assert!(retry_ok(|| presence.set_nx("other", "c")).await);
}

#[tokio::test]
async fn a_presence_without_a_cluster_executes_its_own_commands() {
    let presence = LocalPresence::new();
    assert_eq!(presence.set_nx("lock", "me").await, Ok(true));
    assert_eq!(presence.set_nx("lock", "you").await, Ok(false));
    assert_eq!(
        presence.compare_and_set("lock", Some(b"me"), None).await,
        Ok(true)
    );
    assert_eq!(presence.getset("k", "1").await, Ok(None));
    assert_eq!(presence.atomic().incr("k").await, Ok(2));
    assert_eq!(
        presence.owned().set_nx("x", "y").await,
        Err(Error::AtomicOwned)
    );
    let waiting = {
        tokio::spawn({
            let presence = presence.clone();
            async move { presence.brpop("q", Duration::ZERO).await }
        })
    };
    tokio::task::yield_now().await;
    presence.rpush("q", ["a", "b"]).await.unwrap();
    assert_eq!(waiting.await.unwrap(), Ok(Some(("q".into(), "b".into()))));
    assert_eq!(
        presence
            .blpop(["none", "q"], Duration::from_millis(1))
            .await,
        Ok(Some(("q".into(), "a".into())))
    );
    assert_eq!(
        presence.blpop("q", Duration::from_millis(1)).await,
        Ok(None)
    );
}
