//! Leaderboards. Reads return immediately, and writes complete through the event queue.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use headcount::Leaderboard;
use headcount::players::LeaderboardEntry;
use napi_derive::napi;
use tokio::runtime::Handle as Runtime;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, closed_error, command_error};
use crate::bridge::thread_tables::{Table, clear};
use crate::commands::error_event;
use crate::nodes;

#[derive(Clone)]
struct OpenLeaderboard {
    leaderboard: Arc<OnceLock<Leaderboard>>,
    queue: Arc<EventQueue>,
    runtime: Runtime,
}

thread_local! {
    /// By the call that opened them.
    static LEADERBOARDS: Table<HashMap<CallId, OpenLeaderboard>> = Table::default();
}

fn lookup(id: CallId) -> Result<(Leaderboard, OpenLeaderboard), CodedError> {
    LEADERBOARDS
        .with_borrow(|all| all.get(&id).cloned())
        .and_then(|open| Some((open.leaderboard.get()?.clone(), open)))
        .ok_or_else(|| closed_error("this leaderboard has been closed, or its node has left"))
}

/// Opens a leaderboard. `call` completes once its index is built, and identifies it from then on.
#[napi]
pub fn open_leaderboard(
    node: u32,
    key: String,
    is_lowest_first: bool,
    call: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = nodes::lookup(node)?;
    let open = OpenLeaderboard {
        leaderboard: Arc::default(),
        queue,
        runtime: node.runtime().clone(),
    };
    LEADERBOARDS.with_borrow_mut(|all| all.insert(call, open.clone()));
    open.runtime.spawn(async move {
        let opened = node.leaderboard(key).await;
        drop(node);
        let result = opened.map(|opened| {
            let opened = if is_lowest_first {
                opened.lowest_first()
            } else {
                opened
            };
            open.leaderboard.get_or_init(|| opened);
            ReturnValue::Null
        });
        open.queue
            .complete(call, result.map_err(|error| command_error(&error)));
    });
    Ok(())
}

#[napi]
pub fn close_leaderboard(id: CallId) {
    let open = LEADERBOARDS.with_borrow_mut(|all| all.remove(&id));
    drop(open);
}

/// Runs `award`, `add`, `set`, `keepBest` or `remove`. The result is the player's score, or null.
#[napi]
pub fn write_score(
    id: CallId,
    operation: String,
    player: String,
    for_match: String,
    score: f64,
    call: CallId,
) -> Result<(), CodedError> {
    let (board, open) = lookup(id)?;
    open.runtime.spawn(async move {
        let result = match operation.as_str() {
            "award" => {
                let total = board.award(&player, &for_match, score as i64).await;
                total.map(|total| Some(total as f64))
            }
            "add" => board.add(&player, &for_match, score).await.map(Some),
            "set" => board.set(&player, &for_match, score).await.map(Some),
            "keepBest" => board.keep_best(&player, &for_match, score).await.map(Some),
            _ => board.remove(&player).await.map(|()| None),
        };
        let event = match result {
            Ok(score) => QueuedEvent::Reply(score.map_or(ReturnValue::Null, ReturnValue::Number)),
            Err(error) => error_event(&error),
        };
        open.queue.push(call, event);
    });
    Ok(())
}

/// A player on a leaderboard.
#[napi(object)]
pub struct RankedPlayer {
    pub place: f64,
    pub player: String,
    pub score: f64,
}

fn convert(entries: impl IntoIterator<Item = LeaderboardEntry>) -> Vec<RankedPlayer> {
    let convert = |entry: LeaderboardEntry| RankedPlayer {
        place: entry.place as f64,
        player: entry.player,
        score: entry.score,
    };
    entries.into_iter().map(convert).collect()
}

#[napi]
pub fn top_players(id: CallId, count: f64) -> Result<Vec<RankedPlayer>, CodedError> {
    Ok(convert(lookup(id)?.0.top(count as usize)))
}

#[napi]
pub fn place_of(id: CallId, player: String) -> Result<Option<RankedPlayer>, CodedError> {
    Ok(convert(lookup(id)?.0.place(&player)).pop())
}

#[napi]
pub fn players_around(
    id: CallId,
    player: String,
    count: f64,
) -> Result<Vec<RankedPlayer>, CodedError> {
    Ok(convert(lookup(id)?.0.around(&player, count as usize)))
}

#[napi]
pub fn players_among(id: CallId, players: Vec<String>) -> Result<Vec<RankedPlayer>, CodedError> {
    Ok(convert(lookup(id)?.0.among(players)))
}

#[napi]
pub fn count_players(id: CallId) -> Result<f64, CodedError> {
    Ok(lookup(id)?.0.players() as f64)
}

/// Drops all leaderboards when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&LEADERBOARDS);
}
