//! The check that each roster to which this node reports has a handler.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_presence::{Error, Result};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::handler::{Handler, lease_key};
use crate::services::RosterServices;

/// It exceeds a failover, so a roster that has no handler at two checks has none at all.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

const WARNING_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(crate) struct UnhandledMarks {
    /// `None` until this node has marked a player.
    reporting: Mutex<Option<Reporting>>,
    streams: Mutex<Vec<Weak<Handler>>>,
}

#[derive(Default)]
struct Reporting {
    /// The rosters in which this node has marked players, until they have no marks.
    rosters: BTreeMap<Arc<str>, Marks>,
    unhandled_marks: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Marks {
    /// Marked since the last check.
    New,
    Checked,
}

impl UnhandledMarks {
    pub(crate) fn count(&self) -> Option<u64> {
        Some(self.reporting.lock().as_ref()?.unhandled_marks)
    }
}

impl RosterServices {
    /// Notes that this node has marked a player of a roster.
    pub(crate) fn note_mark(self: &Arc<Self>, roster: &Arc<str>) {
        let mut reporting = self.unhandled_marks.reporting.lock();
        let reporting = reporting.get_or_insert_with(|| {
            self.tasks.spawn(Arc::clone(self).check_handlers());
            Reporting::default()
        });
        reporting.rosters.insert(Arc::clone(roster), Marks::New);
    }

    async fn check_handlers(self: Arc<Self>) {
        let (mut before, mut warned_at) = (BTreeMap::new(), None::<Instant>);
        loop {
            sleep(CHECK_INTERVAL).await;
            let unhandled = match self.find_unhandled().await {
                Ok(unhandled) => unhandled,
                Err(Error::Closed) => return,
                Err(_) => continue,
            };
            let lasting = || {
                unhandled
                    .iter()
                    .filter(|(roster, _)| before.contains_key(*roster))
            };
            if let Some(reporting) = &mut *self.unhandled_marks.reporting.lock() {
                reporting.unhandled_marks = lasting().map(|(_, marks)| *marks as u64).sum();
            }
            if let Some((roster, marks)) = lasting().next()
                && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            {
                warned_at = Some(Instant::now());
                self.warn_of_unhandled(roster, *marks);
            }
            before = unhandled;
        }
    }

    fn warn_of_unhandled(&self, roster: &str, marks: usize) {
        if !self.backend.can_judge_absence() {
            tracing::warn!(
                ?roster,
                marks,
                "offline events wait, because this node is not ready or cannot reach most nodes"
            );
        } else if !self.has_open_stream(roster) {
            // An open stream logs why it cannot take over.
            tracing::warn!(
                ?roster,
                marks,
                "no server handles the offline events of a roster, so each of its players keeps a \
                 mark; call `offline` on some servers, or stop reporting"
            );
        }
    }

    fn has_open_stream(&self, roster: &str) -> bool {
        let streams = self.unhandled_marks.streams.lock();
        (streams.iter().filter_map(Weak::upgrade)).any(|it| it.is_open_on(roster))
    }

    pub(super) fn note_stream(&self, handler: &Arc<Handler>) {
        let mut streams = self.unhandled_marks.streams.lock();
        if streams.len() == streams.capacity() {
            streams.retain(|it| it.strong_count() > 0);
        }
        streams.push(Arc::downgrade(handler));
    }

    /// The number of marks in each roster that has some, and no handler.
    async fn find_unhandled(&self) -> Result<BTreeMap<Arc<str>, usize>> {
        let (backend, mut unhandled) = (&self.backend, BTreeMap::new());
        let rosters = self.with_rosters(|all| {
            for marks in all.values_mut() {
                *marks = Marks::Checked;
            }
            all.keys().cloned().collect::<Vec<_>>()
        });
        for roster in rosters {
            let marks = backend.mark_count(&roster).await?;
            if marks == 0 {
                self.with_rosters(|all| {
                    if all.get(&roster) == Some(&Marks::Checked) {
                        all.remove(&roster);
                    }
                });
            } else if backend.lease_holder(&lease_key(&roster)).await?.is_none() {
                unhandled.insert(roster, marks);
            }
            tokio::task::consume_budget().await;
        }
        Ok(unhandled)
    }

    fn with_rosters<T>(&self, access: impl FnOnce(&mut BTreeMap<Arc<str>, Marks>) -> T) -> T {
        access(
            &mut self
                .unhandled_marks
                .reporting
                .lock()
                .get_or_insert_default()
                .rosters,
        )
    }
}
