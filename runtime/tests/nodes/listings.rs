//! `set_info` and `rosters`: the same cases on a node that is alone, in a cluster and on Redis.

use headcount::roster::{ListingUpdate, ListingUpdates};
use headcount::{AnyNode, Error};
use runtime_harness::nodes::TIMEOUT;
use serde_json::json;

#[cfg(feature = "redis")]
use crate::rosters::on_redis;
use crate::rosters::{cluster, on_each_backend};
use crate::wait::until;

on_each_backend!(
    a_watcher_gets_only_the_rosters_whose_count_or_info_has_changed,
    info_needs_a_session_and_is_not_inherited,
    pages_have_each_roster_of_the_prefix_once,
);

async fn next(updates: &mut ListingUpdates<String>) -> ListingUpdate<String> {
    tokio::time::timeout(TIMEOUT, updates.recv())
        .await
        .unwrap()
        .unwrap()
}

async fn a_watcher_gets_only_the_rosters_whose_count_or_info_has_changed(a: AnyNode, b: AnyNode) {
    let (one, two) = (a.roster::<()>("party:1"), a.roster::<()>("party:2"));
    let _others = [
        two.track("cy", &()).await.unwrap(),
        a.roster("lobby").track("cy", &()).await.unwrap(),
    ];
    let parties = b.rosters::<String>("party:");
    until("it is listed", async || {
        parties.list().await.unwrap().len() == 1
    })
    .await;
    let mut updates = parties.watch().await.unwrap();
    let mut counts = b.presence().watch_presence_counts("party:").await.unwrap();
    assert!(next(&mut updates).await.snapshot && counts.recv().await.unwrap().is_snapshot);

    let ann = one.track("ann", &()).await.unwrap();
    assert_eq!(next(&mut updates).await.arrived, ["party:1"]);
    counts.recv().await.unwrap();
    one.set_info(&"a \"duel\"\n").await.unwrap();
    let rosters = json!({"party:1": {"count": 1, "info": "a \"duel\"\n"}});
    assert_eq!(
        json!(next(&mut updates).await),
        json!({"snapshot": false, "rosters": rosters, "arrived": [], "gone": [], "count": 2})
    );
    assert!(counts.try_recv().is_err());

    let _second_tab = two.track("cy", &()).await.unwrap();
    drop(ann);
    let update = next(&mut updates).await;
    assert_eq!(
        (update.rosters.len(), update.gone, update.count),
        (0, vec!["party:1".to_owned()], 1)
    );
}

async fn info_needs_a_session_and_is_not_inherited(a: AnyNode, b: AnyNode) {
    let [here, there] = [&a, &b].map(|it| it.roster::<()>("party:1").exclusive());
    let parties = b.rosters::<u32>("party:");
    let listing = async || {
        parties
            .get("party:1")
            .await
            .unwrap()
            .map(|it| (it.count, it.info))
    };
    assert_eq!(here.set_info(&1).await, Err(Error::EmptyRoster));
    let ann = here.track("ann", &()).await.unwrap();
    let too_large = here.set_info(&"x".repeat(4095)).await;
    assert!(matches!(
        too_large,
        Err(Error::TooLarge { limit: 4096, .. })
    ));
    here.set_info(&1).await.unwrap();
    let bob = there.track("bob", &()).await.unwrap();
    ann.end().await.unwrap();
    assert_eq!(listing().await, Some((1, Some(1))));
    there.set_info(&"not a number").await.unwrap();
    assert_eq!(listing().await, Some((1, None)));
    there.set_info(&2).await.unwrap();
    assert_eq!(b.rosters::<u32>("room:").get("party:1").await, Ok(None));

    bob.end().await.unwrap();
    assert_eq!(listing().await, None);
    let _cy = here.try_track("cy", &(), 4).await.unwrap().unwrap();
    assert_eq!(listing().await, Some((1, None)));
}

async fn pages_have_each_roster_of_the_prefix_once(a: AnyNode, _: AnyNode) {
    let (names, presence) = (["party:1", "party:2", "party:3", "party:4"], a.presence());
    let mut guards = vec![presence.track(b"party:1\xff", "ann", "").await.unwrap()];
    for name in names.iter().chain(&["party", "q"]) {
        guards.push(presence.track(*name, "ann", "").await.unwrap());
    }
    let parties = a.rosters::<()>("party:");
    for size in 1..=5 {
        let (mut found, mut after) = (Vec::new(), Some("a".to_owned()));
        while let Some(cursor) = after {
            let page = parties.page(Some(&cursor), size).await.unwrap();
            assert!((1..=size).contains(&page.rosters.len()));
            found.extend(page.rosters.into_keys());
            after = page.next;
        }
        assert_eq!(found, names);
    }
    assert!(matches!(
        parties.page(None, 0).await,
        Err(Error::InvalidPageSize { .. })
    ));
}
