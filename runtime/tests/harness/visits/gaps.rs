//! The rule of gaps on Redis: one server's fault or repair causes none on another.

use super::history::{Gap, IncidentKind};
use super::timeline::Timeline;

impl Timeline<'_> {
    pub(super) fn check_gap(&self, gap: &Gap) -> Result<(), String> {
        let (incidents, losses) = (&self.history.incidents, &self.history.losses);
        // A fault of Redis as a whole is an incident of every server.
        let has_own_fault = incidents.iter().any(|it| {
            let aftermath = match it.kind {
                IncidentKind::Leave | IncidentKind::Crash => self.bounds.delay,
                IncidentKind::Partition
                | IncidentKind::Pause
                | IncidentKind::FullMemory
                | IncidentKind::Restore => self.bounds.recovery,
            };
            it.servers.contains(&gap.server) && (it.from..=it.to + aftermath).contains(&gap.at)
        });
        let has_loss = (losses.iter()).any(|it| (it.from..=it.settled()).contains(&gap.at));
        if has_own_fault || has_loss {
            return Ok(());
        }
        Err(format!(
            "a server without a fault has a gap\n{gap:.2?}\n{incidents:.2?}\n{losses:.2?}"
        ))
    }
}
