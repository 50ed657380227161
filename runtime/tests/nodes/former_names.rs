//! Former names that the programs in `released/` do not use keep working too.

use headcount::{ClientError, Config, Error, GoneReason, Node, Ranking, RequestError};

#[tokio::test]
async fn former_names_are_the_same_as_the_new_ones() {
    let node = Node::builder("a")
        .listen("127.0.0.1:0")
        .start()
        .await
        .unwrap();
    node.ready().await.unwrap();
    let wins: Ranking = node.ranking("wins").await.unwrap();
    wins.award("alice", "match-1", 3).await.unwrap();
    assert_eq!(node.leaderboard("wins").await.unwrap().top(1)[0].points, 3);
    assert_eq!(node.given_up(), node.timed_out());

    let unsent = node
        .requests()
        .ask::<()>("nobody", "name", &())
        .await
        .unwrap_err();
    assert!(!RequestError::may_have_been_carried_out(&unsent));
    let lost = ClientError::Lost {
        node: "a".to_owned(),
        reason: "reset".to_owned(),
    };
    assert!(lost.may_have_been_carried_out());
}

#[test]
fn former_fields_and_variants_are_the_same_as_the_new_ones() {
    let mut former = Config::default();
    former.fleet_size = 3;
    former.limits.max_homed_calls = 7;
    let mut current = Config::default();
    current.set_cluster_size(3);
    current.limits.set_max_atomic_calls(7);
    assert_eq!(former, current);
    let limits = former.presence_limits();
    assert_eq!((limits.cluster_size(), limits.max_atomic_calls()), (3, 7));

    assert!(matches!(Error::HomedOwned, Error::AtomicOwned));
    assert!(matches!(GoneReason::WrittenOff, GoneReason::Forgotten));
}

#[test]
fn an_error_message_has_the_current_name_of_a_limit() {
    let error = Error::TooMany {
        what: "pending atomic commands",
        count: 3,
        limit: 2,
        name: "max_homed_calls",
    };
    assert!(error.to_string().ends_with("limit of 2 (max_atomic_calls)"));
}
