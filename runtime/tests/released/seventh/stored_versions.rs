//! `stored/versions/`, which [`write`] made under the release. Never write it anew.
//!
//! Its node was killed while it ran an actor whose snapshot has version 2.

use std::time::Duration;

use headcount::actors::ActorError;

use super::guild::{Deposit, Describe, Guild};
use super::{builder, copy_of, save_and_kill, start, stored};

pub(super) async fn write() {
    let node = start(builder("a").data_dir(stored("versions"))).await;
    let guilds = Guild::<2>::all(&node);
    let _hosting = guilds.host().await.unwrap();
    let guild = guilds.create("g").await.unwrap();
    assert_eq!(guild.ask(Deposit(7)).await, Ok(Some(7)));
    save_and_kill(&[node]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_of_the_same_version_resumes_the_snapshot_of_the_release_unchanged() {
    let data_dir = copy_of("versions");
    let node = start(builder("a").data_dir(data_dir.path())).await;
    let guilds = Guild::<2>::all(&node);
    let _hosting = guilds.host().await.unwrap();
    assert_eq!(guilds.get("g").ask(Describe).await, Ok((7, None)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_snapshot_of_the_release_passes_over_a_lower_version_and_migrates_to_a_higher_one() {
    let data_dir = copy_of("versions");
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
    save_and_kill(&[old]).await;

    let new = start(builder("a").data_dir(data_dir.path())).await;
    let guilds = Guild::<3>::all(&new);
    let _hosting = guilds.host().await.unwrap();
    assert_eq!(guilds.get("g").ask(Describe).await, Ok((7, Some(2))));
}
