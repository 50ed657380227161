//! `0.1.6/versions/`: a node that was killed while it ran an actor with 7 gold, whose snapshot has
//! version 2.

use std::time::Duration;

use headcount::actors::ActorError;

use super::versioned_guild::{Describe, Guild};
use crate::fixtures::copy_of;
use crate::nodes::{TIMEOUT, builder, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_of_the_same_version_resumes_the_snapshot_unchanged() {
    let data_dir = copy_of("0.1.6/versions");
    let node = start(builder("a").data_dir(data_dir.path())).await;
    let guilds = Guild::<2>::all(&node);
    let _hosting = guilds.host().await.unwrap();
    assert_eq!(guilds.get("g").ask(Describe).await, Ok((7, None)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_snapshot_passes_over_a_lower_version_and_migrates_to_a_higher_one() {
    let data_dir = copy_of("0.1.6/versions");
    let old = start(builder("a").data_dir(data_dir.path())).await;
    let guilds = Guild::<1>::all(&old);
    let _hosting = guilds.host().await.unwrap();
    // This shows that the host is ready to run actors.
    assert_eq!(
        guilds.create("new").await.unwrap().ask(Describe).await,
        Ok((0, None))
    );
    let reply = guilds
        .timeout(Duration::from_secs(1))
        .get("g")
        .ask(Describe)
        .await;
    assert!(
        matches!(reply, Err(ActorError::NotReached { .. })),
        "{reply:?}"
    );
    old.save(1, TIMEOUT).await.unwrap();
    old.clone().kill();
    old.stopped().await;

    let new = start(builder("a").data_dir(data_dir.path())).await;
    let guilds = Guild::<3>::all(&new);
    let _hosting = guilds.host().await.unwrap();
    assert_eq!(guilds.get("g").ask(Describe).await, Ok((7, Some(2))));
}
