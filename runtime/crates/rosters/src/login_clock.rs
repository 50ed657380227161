//! The clock of a process's logins.

use std::sync::atomic::{AtomicU64, Ordering};

use headcount_cluster::WallMs;
use headcount_presence::internal::LoginTime;

/// A time that is further ahead comes from a broken clock. Following it would move all later logins.
const MAX_LEAD_MS: u64 = 3_600_000;

#[derive(Default)]
pub(crate) struct LoginClock {
    last_time: AtomicU64,
}

impl LoginClock {
    /// A time that is later than `floor`, and than every earlier one of this process.
    pub(crate) fn next_time(&self, now: WallMs, floor: Option<LoginTime>) -> LoginTime {
        let floor = floor.filter(|it| it.wall() < now.plus_ms(MAX_LEAD_MS));
        let earliest = LoginTime::at(now).0.max(floor.map_or(0, |it| it.0 + 1));
        let next = |last: u64| earliest.max(last + 1);
        let update = (self.last_time).try_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
            Some(next(last))
        });
        LoginTime(next(update.unwrap_or_else(|last| last)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_times_increase_and_follow_a_floor_unless_it_is_absurd() {
        let (clock, now) = (LoginClock::default(), WallMs(1_000));
        let first = clock.next_time(now, None);
        assert!(clock.next_time(WallMs(0), None) > first);
        let [near, far] = [MAX_LEAD_MS - 1, MAX_LEAD_MS].map(|it| LoginTime::at(now.plus_ms(it)));
        assert_eq!(clock.next_time(now, Some(far)).wall(), now);
        assert_eq!(clock.next_time(now, Some(LoginTime(u64::MAX))).wall(), now);
        assert!(clock.next_time(now, Some(near)) > near);
    }
}
