//! The text that a server in another process exchanges with its driver.
//!
//! Such a server gets its part of the plan as JSON. It reports each thing that it does or sees in a line of
//! words, before any effect of that can be lost in a crash. Times are seconds since the start of the plan.

use std::str::FromStr;

use headcount::DisconnectReason;
use headcount::roster::Cause;

use super::history::{Call, Event, Gap, History, KickCall, Session, Stop, View};
use super::plan::{Backend, Plan};

impl Plan {
    /// The roster's options, and the tabs and kicks of one server.
    pub fn to_json(&self, server: usize) -> String {
        let tabs = (self.tabs.iter().enumerate()).filter(|(_, it)| it.server == server);
        let tabs = tabs.map(|(id, it)| {
            let (opens_at, closes_at) = (it.opens_at.as_secs_f64(), it.closes_at.as_secs_f64());
            format!("[{id},{},{opens_at},{closes_at},{}]", it.player, it.quits)
        });
        let kicks = (self.kicks.iter().enumerate()).filter(|(_, it)| it.server == server);
        let kicks = kicks.map(|(id, it)| format!("[{id},{},{}]", it.player, it.at.as_secs_f64()));
        format!(
            r#"{{"options":{{"reconnectWindow":{},"exclusive":{}}},"seats":{},"after":{},"reportsGaps":{},"tabs":[{}],"kicks":[{}]}}"#,
            self.window.as_millis(),
            self.is_exclusive,
            self.seats.unwrap_or(0),
            self.after.as_millis(),
            self.backend == Backend::Redis,
            tabs.collect::<Vec<_>>().join(","),
            kicks.collect::<Vec<_>>().join(","),
        )
    }
}

impl History {
    /// Records a line of a server's report.
    ///
    /// # Panics
    /// If the line is malformed.
    pub fn record_line(&mut self, server: usize, line: &str) {
        let words: Vec<_> = line.split_whitespace().collect();
        let (now, call) = (number(words[0]), Call::new(number(words[0])));
        let finish = |call: &mut Call, outcome: &str| {
            (call.returned, call.has_succeeded) = (Some(now), outcome != "failed");
        };
        match words[1..] {
            ["login", tab, player] => {
                let session = Session {
                    player: number(player),
                    server,
                    login: call,
                    is_refused: false,
                    updates: Vec::new(),
                    stop: None,
                };
                self.sessions.insert(number(tab), session);
            }
            ["logged-in", tab, outcome] => {
                finish(&mut self.session(tab).login, outcome);
                self.session(tab).is_refused = outcome == "refused";
            }
            ["update", tab] => self.session(tab).updates.push(call),
            ["updated", tab, outcome] => {
                finish(self.session(tab).updates.last_mut().unwrap(), outcome);
            }
            ["stop", tab, how] => self.session(tab).stop = Some(stop(how, call)),
            ["quit", tab, outcome] => match &mut self.session(tab).stop {
                Some(Stop::Quit(call)) => finish(call, outcome),
                stop => panic!("{line} follows {stop:?}"),
            },
            ["kick", id, player] => {
                let player = number(player);
                self.kicks.insert(
                    number(id),
                    KickCall {
                        player,
                        server,
                        call,
                    },
                );
            }
            ["kicked", id, outcome] => {
                finish(&mut self.kicks.get_mut(&number(id)).unwrap().call, outcome);
            }
            ["gap"] => self.gaps.push(Gap { server, at: now }),
            ["view", from, ref sessions @ ..] => {
                self.views.push(view(server, number(from), now, sessions));
            }
            ["event", player, since, cause, ref meta @ ..] => self.events.push(Event {
                server,
                at: now,
                player: number(player),
                since: number(since),
                cause: match cause {
                    "dropped" => Cause::Dropped,
                    "ended" => Cause::Ended,
                    "serverGone" => Cause::ServerGone,
                    _ => Cause::Unknown,
                },
                meta: meta.first().map(|tab| (number(tab), number(meta[1]))),
            }),
            _ => panic!("a server has reported {line:?}"),
        }
    }

    fn session(&mut self, tab: &str) -> &mut Session {
        self.sessions.get_mut(&number(tab)).unwrap()
    }
}

fn stop(how: &str, call: Call) -> Stop {
    match how {
        "quit" => Stop::Quit(call),
        "dropped" => Stop::Dropped(call.called),
        "requested" => Stop::Notified(call.called, DisconnectReason::Requested),
        "replaced" => Stop::Notified(call.called, DisconnectReason::Replaced),
        "seatLost" => Stop::Notified(call.called, DisconnectReason::SeatLost),
        "nodeStopped" => Stop::Notified(call.called, DisconnectReason::NodeStopped),
        _ => panic!("a session has stopped with {how:?}"),
    }
}

/// A session has three words: its player, its tab, and whether it is away.
fn view(server: usize, from: f64, to: f64, sessions: &[&str]) -> View {
    let mut view = View {
        server,
        from,
        to,
        players: [].into(),
    };
    for session in sessions.chunks(3) {
        let of_player = view.players.entry(number(session[0])).or_default();
        of_player.push((number(session[1]), session[2] == "true"));
    }
    view
}

fn number<T: FromStr>(word: &str) -> T {
    word.parse()
        .unwrap_or_else(|_| panic!("{word:?} is not a number"))
}
