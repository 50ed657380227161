//! The resolution of seeds' names.
//!
//! A round of seed probes waits at most `connect_timeout` for a name, so that a slow resolver delays
//! neither the start nor the other seeds. The lookup continues, and its late answer replaces that of
//! the next lookup which times out. Each lookup takes 5 s while the first name server is down.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::hub::Hub;

/// When a lookup is abandoned.
const MAX_LOOKUP_TIME: Duration = Duration::from_mins(1);

/// How long a late answer is used. It exceeds the time between two rounds of probes. An older
/// answer may have addresses that now belong to another cluster.
const MAX_ANSWER_AGE: Duration = Duration::from_secs(15);

type Answer = Result<Vec<SocketAddr>, String>;

/// Each seed's latest late answer, and when it arrived.
#[derive(Debug, Default)]
pub(crate) struct LateAnswers(RefCell<BTreeMap<usize, (Instant, Answer)>>);

impl LateAnswers {
    fn recent(&self, seed: usize) -> Option<Answer> {
        let (at, answer) = self.0.borrow().get(&seed)?.clone();
        (at.elapsed() < MAX_ANSWER_AGE).then_some(answer)
    }
}

/// Resolves a seed's name and reports the result to the core.
pub(crate) async fn resolve(hub: Rc<Hub>, seed: usize, name: String) {
    let report = |answer| hub.drive(|core, now| core.handle_resolved(now, seed, answer));
    let describe = |error| format!("the name was not resolved: {error}");
    let (limit, late) = (hub.config.connect_timeout, &hub.late_answers);
    let mut lookup = hub.world.network.resolve(&name);
    if let Ok(answer) = timeout(limit, &mut lookup).await {
        late.0.borrow_mut().remove(&seed);
        return report(answer.map_err(describe));
    }
    let timed_out = || Err(format!("the name was not resolved within {limit:?}"));
    report(late.recent(seed).unwrap_or_else(timed_out));
    if let Ok(answer) = timeout(MAX_LOOKUP_TIME, lookup).await {
        let answer = (Instant::now(), answer.map_err(describe));
        late.0.borrow_mut().insert(seed, answer);
    }
}
