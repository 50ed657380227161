//! The `ACTORS` command, which lists the hosts of each kind, manages failed actors, and shows
//! the states that a heal has discarded.

use std::fmt::Write as _;

use bytes::Bytes;
use headcount_presence::{Error, Reply};

use super::reply;
use crate::Node;
use headcount_game::actors::instance::failed::{self, FailedActor};
use headcount_game::actors::placement::host_status::HostStatus;
use headcount_game::actors::snapshots::discarded::{self, DiscardedState};

/// A form of the `ACTORS` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActorsCommand {
    /// Lists the hosts of each kind.
    Hosts,
    /// Lists the failed actors.
    Failed,
    /// Restarts the failed actor with this kind and id, or all of the kind.
    Restart(String, Option<String>),
    /// Deletes the failed actor with this kind and id.
    Discard(String, String),
    /// Lists the states that have lost a conflict.
    Conflicts,
    /// Shows those of the actor with this kind and id.
    Conflict(String, String),
}

impl ActorsCommand {
    pub(super) fn parse(args: &[Bytes]) -> Result<Self, Error> {
        let text = |arg: &Bytes| String::from_utf8_lossy(arg).into_owned();
        let Some((name, args)) = args.split_first() else {
            return Ok(Self::Hosts);
        };
        match (text(name).to_ascii_lowercase().as_str(), args) {
            ("failed", []) => Ok(Self::Failed),
            ("restart", [kind]) => Ok(Self::Restart(text(kind), None)),
            ("restart", [kind, id]) => Ok(Self::Restart(text(kind), Some(text(id)))),
            ("discard", [kind, id]) => Ok(Self::Discard(text(kind), text(id))),
            ("conflicts", []) => Ok(Self::Conflicts),
            ("conflicts", [kind, id]) => Ok(Self::Conflict(text(kind), text(id))),
            (name @ ("failed" | "restart" | "discard" | "conflicts"), _) => {
                Err(Error::WrongArity {
                    command: format!("actors|{name}"),
                })
            }
            _ => Err(Error::Syntax),
        }
    }

    pub(super) async fn execute(self, node: &Node) -> String {
        let services = &node.services;
        let count = match self {
            Self::Hosts => {
                let hosts = HostStatus::all(services).into_iter().map(host_row);
                return table(["KIND", "HOST", "ACTORS", "CAPACITY", "STATE"], hosts);
            }
            Self::Failed => {
                let failed = failed::list(services).into_iter().map(failed_row);
                return table(["KIND", "ID", "HOST", "REASON"], failed);
            }
            Self::Conflicts => {
                let states = discarded::list(services).into_iter().map(conflict_row);
                return table(["KIND", "ID", "HOST", "AGE", "BYTES"], states);
            }
            Self::Conflict(kind, id) => {
                let mut states = discarded::list(services);
                states.retain(|it| it.kind == kind && it.id == id);
                return table(["HOST", "AGE", "SNAPSHOT"], states.iter().map(snapshot_row));
            }
            Self::Restart(kind, id) => {
                let is_chosen = |actor: &FailedActor| {
                    actor.kind == kind && id.as_ref().is_none_or(|id| *id == actor.id)
                };
                let mut count = 0;
                for actor in failed::list(services).into_iter().filter(is_chosen) {
                    match failed::restart(services, &kind, &actor.id).await {
                        Ok(is_restarted) => count += i64::from(is_restarted),
                        Err(error) => {
                            return reply::error(&format!(
                                "ERR restarted {count}, but not {:?}: {error}",
                                actor.id
                            ));
                        }
                    }
                }
                count
            }
            Self::Discard(kind, id) => match failed::discard(services, &kind, &id) {
                Ok(is_discarded) => is_discarded.into(),
                Err(error) => return reply::error(&error.to_string()),
            },
        };
        reply::render(&Reply::Integer(count))
    }
}

fn host_row((kind, node, status): (String, String, HostStatus)) -> [String; 5] {
    let mut state = if status.is_stalled {
        "stalled"
    } else if status.is_draining {
        "draining"
    } else if status.capacity.is_some_and(|limit| status.actors >= limit) {
        "full"
    } else {
        "accepting"
    }
    .to_owned();
    if let version @ 1.. = status.version {
        let _ = write!(state, ", version {version}");
    }
    if status.unreadable > 0 {
        let ending = if status.unreadable == 1 { "" } else { "s" };
        let _ = write!(
            state,
            ", cannot read {} snapshot{ending}",
            status.unreadable
        );
    }
    let capacity = status.capacity.map_or("-".to_owned(), |it| it.to_string());
    let actors = status.actors.to_string();
    [quote(&kind), quote(&node), actors, capacity, state]
}

fn failed_row(actor: FailedActor) -> [String; 4] {
    [actor.kind, actor.id, actor.node.to_string(), actor.reason].map(|text| quote(&text))
}

fn conflict_row(state: DiscardedState) -> [String; 5] {
    let (age, bytes) = (format_age(&state), state.json.len().to_string());
    [state.kind, state.id, state.node, age, bytes].map(|text| quote(&text))
}

/// The JSON is not quoted, so that it can be copied. Only characters that a terminal would execute are escaped.
fn snapshot_row(state: &DiscardedState) -> [String; 3] {
    let mut json = String::new();
    for character in String::from_utf8_lossy(&state.json).chars() {
        if character.is_control() {
            let _ = write!(json, "\\u{:04x}", u32::from(character));
        } else {
            json.push(character);
        }
    }
    [quote(&state.node), format_age(state), json]
}

fn format_age(state: &DiscardedState) -> String {
    let minutes = state.age.as_secs() / 60;
    format!("{}h{:02}m", minutes / 60, minutes % 60)
}

fn quote(text: &str) -> String {
    reply::quote_if_needed(text.as_bytes())
}

fn table<const N: usize>(heading: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = std::iter::once(heading.map(str::to_owned))
        .chain(rows)
        .collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
    let mut text = String::new();
    for row in rows {
        for (cell, width) in row.iter().zip(widths) {
            text += cell;
            text.extend(std::iter::repeat_n(' ', width - cell.len() + 2));
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    text
}
