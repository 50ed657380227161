//! The ledger's timers, in manual time.

use super::*;

const AFTER: Duration = Duration::from_secs(5);
const LOGIN_MARK: &str = "00000000000000010000000000000002";

/// Times are seconds. The ledger starts at 100, so that a mark can be older.
struct Handler {
    ledger: Ledger,
    start: Instant,
    tickets: u64,
}

impl Handler {
    fn new() -> Self {
        let start = Instant::now();
        let ledger = Ledger::new(AFTER, start + Duration::from_secs(100));
        Self {
            ledger,
            start,
            tickets: 0,
        }
    }

    fn at(&self, second: u64) -> Instant {
        self.start + Duration::from_secs(second)
    }

    fn observe(&mut self, second: u64, player: &str, is_listed: bool, mark: Option<&str>) {
        let stored = MarkedPlayer {
            is_listed,
            mark: mark.map(|it| it.to_owned().into()),
            is_mark_current: is_listed && mark == Some(LOGIN_MARK),
        };
        let now = (self.at(second), WallMs(second * 1000));
        self.ledger.observe(player.to_owned().into(), stored, now);
    }

    fn take(&mut self, second: u64) -> Option<Delivery> {
        let now = self.at(second);
        self.ledger.set_current_at(now);
        self.tickets += 1;
        let key = self.ledger.first_due(now)?;
        self.ledger.take(&key, self.tickets, now)
    }

    fn repair(&mut self, second: u64) -> Option<(Bytes, Repair)> {
        self.ledger.set_current_at(self.at(second));
        let key = self.ledger.first_repair()?;
        let repair = self.ledger.take_repair(&key, self.at(second))?;
        Some((key, repair))
    }

    fn first_event_at(&mut self) -> Option<u64> {
        (100..200).find(|second| self.take(*second).is_some())
    }
}

fn ended_at(second: u64) -> String {
    format!("end:1 {LOGIN_MARK} {0} {0} dropped", second * 1000)
}

#[test]
fn a_takeover_counts_from_the_stored_end_and_waits_at_least_a_second() {
    for (end, due) in [(100, 105), (98, 103), (0, 101), (150, 105)] {
        let mut handler = Handler::new();
        handler.observe(100, "ann", false, Some(&ended_at(end)));
        assert_eq!(handler.first_event_at(), Some(due), "{end}");
    }
}

#[test]
fn an_absence_that_the_handler_sees_begin_counts_from_then() {
    let mut handler = Handler::new();
    handler.observe(100, "ann", true, Some(&ended_at(90)));
    handler.observe(110, "ann", false, Some(&ended_at(90)));
    handler.observe(112, "ann", false, Some(&ended_at(90)));
    assert_eq!(handler.first_event_at(), Some(115));
}

#[test]
fn an_event_returns_until_its_mark_is_gone() {
    let mut handler = Handler::new();
    handler.observe(100, "ann", false, Some(&ended_at(100)));
    let dropped = handler.take(105).unwrap();
    handler.ledger.retry(&dropped, handler.at(105));
    assert_eq!(handler.ledger.next_check(AFTER), handler.at(106));
    let _unanswered = handler.take(106).unwrap();
    assert!(handler.take(135).is_none());
    let event = handler.take(136).unwrap();
    assert!(handler.ledger.acknowledge(&event, handler.at(136)));
    handler.ledger.retry(&event, handler.at(136));
    assert!(handler.take(165).is_none() && !handler.ledger.due.is_empty());
    handler.observe(165, "ann", false, None);
    assert!(handler.ledger.due.is_empty() && handler.ledger.players.is_empty());
}

#[test]
fn a_visit_during_an_outstanding_event_gets_an_event_of_its_own() {
    let (mut handler, mark) = (Handler::new(), ended_at(100));
    handler.observe(100, "ann", false, Some(&mark));
    let first = handler.take(105).unwrap();
    handler.observe(106, "ann", true, Some(&mark));
    handler.observe(107, "ann", false, Some(&mark));
    assert!(handler.take(120).is_none());
    assert!(!handler.ledger.acknowledge(&first, handler.at(120)));
    assert!(handler.take(120).is_some());
}

#[test]
fn only_so_many_events_are_outstanding() {
    let mut handler = Handler::new();
    for player in 0..=MAX_OUTSTANDING {
        handler.observe(100, &player.to_string(), false, Some(&ended_at(100)));
    }
    let events: Vec<_> = std::iter::from_fn(|| handler.take(105)).collect();
    assert_eq!(events.len(), MAX_OUTSTANDING);
    handler.ledger.acknowledge(&events[0], handler.at(106));
    assert!(handler.take(106).is_some());
}

#[test]
fn a_player_who_was_listed_without_a_mark_gets_one_even_after_leaving() {
    let mut handler = Handler::new();
    for player in ["late mark", "gone", "stays"] {
        handler.observe(100, player, true, None);
    }
    handler.observe(100, "late mark", true, Some(LOGIN_MARK));
    handler.observe(100, "gone", false, None);
    assert_eq!(handler.repair(100), None);
    let (session, seen_at) = (None, handler.at(100));
    let end = Repair::End { session, seen_at };
    assert_eq!(handler.repair(101), Some(("gone".into(), end)));
    assert_eq!(handler.repair(101), Some(("stays".into(), Repair::Login)));
    assert_eq!(handler.repair(101), None);
}

#[test]
fn a_login_mark_becomes_an_end_mark_only_if_its_session_stays_missing() {
    let mut handler = Handler::new();
    for player in ["arrives", "crashed"] {
        handler.observe(100, player, false, Some(LOGIN_MARK));
    }
    handler.observe(100, "arrives", true, Some(LOGIN_MARK));
    assert_eq!(handler.repair(101).unwrap().0, "crashed");
    assert_eq!(handler.repair(105), None);
    assert_eq!(handler.repair(106).unwrap().0, "crashed");
    handler.observe(106, "crashed", false, Some(&ended_at(100)));
    assert_eq!(handler.ledger.players.len(), 1);
    assert_eq!(handler.first_event_at(), Some(106));
}

#[test]
fn a_handler_that_only_drops_its_events_is_stalled_and_an_idle_one_is_not() {
    let mut handler = Handler::new();
    handler.observe(100, "ann", false, Some(&ended_at(100)));
    for second in 105..=135 {
        let event = handler.take(second).unwrap();
        handler.ledger.retry(&event, handler.at(second));
        assert_eq!(handler.ledger.is_stalled(handler.at(second)), second == 135);
    }
    handler.observe(136, "ann", true, Some(LOGIN_MARK));
    let [soon, later] = [136, 199].map(|it| handler.at(it));
    assert!(!handler.ledger.is_stalled(soon) && !handler.ledger.is_stalled(later));
}
