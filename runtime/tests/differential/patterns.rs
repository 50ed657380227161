//! Topic patterns, including unusual ones, match the same topics as in Redis.

use bytes::Bytes;
use futures::FutureExt;
use headcount::Presence;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::local::Local;
use crate::reference::Redis;
use crate::reply::NormalisedReply;
use crate::runner;
use crate::sequence::Step;

/// The alphabets of topics and patterns.
const TOPIC_BYTES: &[u8] = b"aab-]^\\*?[\xff";
const PATTERN_BYTES: &[u8] = b"aabc-]^\\*?[";

#[macro_harness::needs_redis]
#[test]
fn a_pattern_matches_what_it_matches_in_redis() {
    let redis = Redis::start();
    let (subscriber, client) = (redis.connect(), redis.connect());
    let topics = vec(vec(select(TOPIC_BYTES), 0..5), 1..6);
    let patterns = vec(vec(select(PATTERN_BYTES), 0..7), 20);
    let outcome = runner(500).run(&(topics, patterns), |(topics, patterns)| {
        let mut local = Local::new();
        let mut subscriptions = Vec::new();
        for topic in &topics {
            let subscription = local
                .presence()
                .subscribe(topic)
                .now_or_never()
                .expect("there are no peers to wait for");
            subscriptions.push(subscription.unwrap());
            subscriber.pipeline(&[vec![b"SUBSCRIBE".to_vec(), topic.clone()]]);
        }
        let listing: Vec<_> = patterns
            .iter()
            .map(|pattern| {
                [&b"PUBSUB"[..], b"CHANNELS", pattern]
                    .map(<[u8]>::to_vec)
                    .to_vec()
            })
            .collect();
        let theirs = client.pipeline(&listing);
        for topic in &topics {
            subscriber.pipeline(&[vec![b"UNSUBSCRIBE".to_vec(), topic.clone()]]);
        }
        for (pattern, theirs) in patterns.iter().zip(theirs) {
            let step = Step::Command(
                [&b"PUBSUB"[..], b"CHANNELS", pattern]
                    .map(Bytes::copy_from_slice)
                    .to_vec(),
            );
            let (ours, theirs) = (
                local.execute(&step),
                NormalisedReply::from_redis(&step, theirs),
            );
            prop_assert_eq!(ours, theirs, "{}", step);
        }
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("{failure}");
    }
}
