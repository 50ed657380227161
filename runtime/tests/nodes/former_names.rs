//! Former names that the programs in `released/` do not use keep working too.

use headcount::{ClientError, Node, Ranking, RequestError};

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
