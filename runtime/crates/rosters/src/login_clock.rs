//! The clock of a process's logins.

use headcount_cluster::WallMs;
use headcount_presence::internal::LoginTime;
use parking_lot::Mutex;

/// A time that is further ahead comes from a broken clock. Following it would move all later logins.
const MAX_LEAD_MS: u64 = 3_600_000;

/// After each step back, a millisecond's logins are counted from another of its 256 times. So they differ from
/// the earlier ones when the clock reaches those.
const OFFSET_PER_STEP_BACK: u8 = 85;

#[derive(Default)]
pub(crate) struct LoginClock(Mutex<LastLogin>);

#[derive(Default)]
struct LastLogin {
    time: LoginTime,
    offset: u8,
}

/// `None` for a time from a broken clock. Such a login counts as older than all others.
pub(crate) fn plausible(time: LoginTime, now: WallMs) -> Option<LoginTime> {
    (time.wall() < now.plus_ms(MAX_LEAD_MS)).then_some(time)
}

impl LoginClock {
    /// A time that is later than `floor`, and than every earlier one of this process, if those are plausible.
    pub(crate) fn next_time(&self, now: WallMs, floor: Option<LoginTime>) -> LoginTime {
        let last = &mut *self.0.lock();
        let previous = plausible(last.time, now);
        if previous.is_none() {
            last.offset = last.offset.wrapping_add(OFFSET_PER_STEP_BACK);
        }
        let floor = floor.and_then(|it| plausible(it, now)).max(previous);
        let earliest = LoginTime::at(now).0 + u64::from(last.offset);
        last.time = LoginTime(earliest.max(floor.map_or(0, |it| it.0 + 1)));
        last.time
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

    #[test]
    fn login_times_follow_a_corrected_clock_and_then_differ_from_the_earlier_ones() {
        let (clock, now, ahead) = (
            LoginClock::default(),
            WallMs(1_000),
            WallMs(2 * MAX_LEAD_MS),
        );
        let wrong = clock.next_time(ahead, None);
        assert_eq!(clock.next_time(now, None).wall(), now);
        assert_ne!(clock.next_time(ahead, None), wrong);
    }
}
