//! A player's connection: it waits in the queue, takes a seat, and relays moves and frames until
//! the match ends.

use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use headcount::actors::{ActorError, Actors, Seat, Update};
use headcount::{ClusterPresence, Leaderboard, Presence as _};
use headcount_examples::launcher::BoxError;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::pong::{Pong, Steer};

#[derive(Clone)]
pub(crate) struct Arena {
    pub(crate) matches: Actors<Pong>,
    pub(crate) wins: Leaderboard,
    pub(crate) presence: ClusterPresence,
}

/// A real game takes the name from a login.
#[derive(Deserialize)]
pub(crate) struct Player {
    name: String,
    /// The match to rejoin after a reconnect.
    id: Option<String>,
}

pub(crate) async fn connect(
    State(arena): State<Arena>,
    Query(player): Query<Player>,
    upgrade: WebSocketUpgrade,
) -> Response {
    if !(1..=24).contains(&player.name.chars().count()) {
        return (
            StatusCode::BAD_REQUEST,
            "a name must have 1 to 24 characters",
        )
            .into_response();
    }
    upgrade
        .max_message_size(64)
        .on_upgrade(async move |mut socket| {
            // On any other error the socket closes, and the browser tries the next server.
            let reason = match handle_player(&arena, player, &mut socket)
                .await
                .map_err(|error| error.downcast().map(|it| *it))
            {
                Ok(()) | Err(Ok(ActorError::NoSuchActor { .. } | ActorError::NoSeat { .. })) => {
                    "The match is over."
                }
                Err(Ok(ActorError::Replaced)) => "Another page is already waiting with your name.",
                Err(_) => return,
            };
            let _ = send(
                &mut socket,
                json!({ "over": reason, "best": arena.wins.top(5) }),
            )
            .await;
        })
}

async fn handle_player(
    arena: &Arena,
    Player { name, id }: Player,
    socket: &mut WebSocket,
) -> Result<(), BoxError> {
    let servers = arena.presence.smembers("servers").await?;
    let servers: Vec<_> = servers
        .iter()
        .map(|server| String::from_utf8_lossy(server))
        .collect();
    send(
        socket,
        json!({ "servers": servers, "best": arena.wins.top(5) }),
    )
    .await?;

    let rating = arena.wins.place(&name).map_or(0, |entry| entry.points) as i32;
    let pool = arena.matches.pool("duel", 2).teams(2).widening(2, 2);
    let id = if let Some(id) = id {
        id
    } else {
        // If the browser disconnects, dropping the future removes the player from the queue.
        tokio::select! {
            found = pool.queue(&name, rating) => found?.id,
            () = async { while let Some(Ok(_)) = socket.recv().await {} } => return Ok(()),
        }
    };
    send(socket, json!({ "id": id })).await?;
    let mut seat = arena.matches.join(&id, &name).await?;
    let outcome = play(&mut seat, socket).await;
    seat.hold();
    outcome
}

async fn play(seat: &mut Seat<Pong>, socket: &mut WebSocket) -> Result<(), BoxError> {
    loop {
        tokio::select! {
            update = seat.recv() => match update {
                Some(Update::Event(frame)) => send(socket, json!({ "frame": frame })).await?,
                Some(Update::Gap) => {}
                Some(Update::Closed) => return Err("this server is shutting down".into()),
                Some(Update::Failed(_)) | None => return Ok(()),
            },
            message = socket.recv() => {
                if let Message::Text(to) = message.ok_or("the page has closed")?? {
                    let _ = seat.tell(Steer { player: seat.player().to_owned(), to: serde_json::from_str(&to)? });
                }
            }
        }
    }
}

async fn send(socket: &mut WebSocket, update: Value) -> Result<(), axum::Error> {
    socket.send(Message::text(update.to_string())).await
}
