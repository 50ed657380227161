//! The number of sessions over the last hour, so that the dashboard opens with a chart.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::Node;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_AGE: Duration = Duration::from_hours(1);

pub(super) struct History {
    samples: Rc<RefCell<Samples>>,
    _sampler: AbortOnDropHandle<()>,
}

/// Oldest first.
#[derive(Default)]
struct Samples(VecDeque<(Instant, usize)>);

impl History {
    pub(super) fn start(node: Node) -> Self {
        let samples = Rc::<RefCell<Samples>>::default();
        let recorded = Rc::clone(&samples);
        let task = spawn_local(async move {
            // A node that is still loading the data would record a rise that never happened.
            while node.ready().await.is_ok() {
                let totals = node.shared.read(|state, _| state.presence_totals());
                recorded.borrow_mut().add(Instant::now(), totals.sessions);
                sleep(SAMPLE_INTERVAL).await;
            }
        });
        Self {
            samples,
            _sampler: AbortOnDropHandle::new(task),
        }
    }

    /// Pairs of an age in seconds and a number of sessions, oldest first.
    pub(super) fn samples(&self) -> Vec<(u64, usize)> {
        self.samples.borrow().with_ages(Instant::now())
    }
}

impl Samples {
    fn add(&mut self, now: Instant, sessions: usize) {
        let expired = self.0.partition_point(|(at, _)| now - *at >= MAX_AGE);
        self.0.drain(..expired);
        self.0.push_back((now, sessions));
    }

    fn with_ages(&self, now: Instant) -> Vec<(u64, usize)> {
        (self.0.iter())
            .map(|(at, sessions)| ((now - *at).as_secs(), *sessions))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_hour_is_kept() {
        let (mut samples, mut now) = (Samples::default(), Instant::now());
        for sessions in 0..1000 {
            now += SAMPLE_INTERVAL;
            samples.add(now, sessions);
        }
        let kept = samples.with_ages(now);
        assert_eq!(
            (kept.len(), kept[0], kept[719]),
            (720, (3595, 280), (0, 999))
        );
    }
}
