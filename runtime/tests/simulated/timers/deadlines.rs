//! The deadline of a request.

use std::time::Duration;

use headcount::Asked;
use headcount::requests::RequestError;
use headcount_simulations::Simulation;
use runtime_harness::nodes::{collect_replies, name};
use tokio::time::Instant;

#[test]
fn nodes_that_have_not_replied_are_reported_at_the_deadline() {
    const TIMEOUT: Duration = Duration::from_millis(300);
    Simulation::new(0).run(|world| {
        world.start_all();
        world.settle();
        let [asking, replying, silent] = ["n0", "n1", "n2"].map(|it| world.node(it).requests());
        let _replying = world.on("n1", async move |_| {
            let handler = async |_: Asked<()>| ();
            replying.serve("size", handler).await.unwrap()
        });
        let _silent = world.on("n2", async move |_| {
            let handler = async |_: Asked<()>| std::future::pending::<()>().await;
            silent.serve("size", handler).await.unwrap()
        });
        let (replies, took) = world.on("n0", async move |_| {
            let start = Instant::now();
            let replies = asking.timeout(TIMEOUT).ask_all::<()>("size", &());
            (collect_replies(replies.unwrap()).await, start.elapsed())
        });
        assert!((TIMEOUT..TIMEOUT * 2).contains(&took), "{took:?}");
        let late = RequestError::DeadlineOver {
            node: name("n2"),
            within: TIMEOUT,
        };
        assert!(late.may_have_been_executed());
        assert_eq!(
            replies,
            [("n1".to_owned(), Ok(())), ("n2".to_owned(), Err(late))]
        );
    });
}
