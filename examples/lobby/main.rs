//! A lobby in actix-web: a list of rooms with live counts, who is here, and chat.
//!
//! `cargo run -p headcount-examples --example lobby` starts it on three processes. With
//! `HEADCOUNT_BACKEND=redis://127.0.0.1:6379` in the environment, the same servers use that Redis.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use actix::prelude::*;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use actix_ws::{Message as Frame, MessageStream, Session};
use futures::StreamExt as _;
use headcount::config::Layers;
use headcount::service::{PresenceService, Subscribe, Track, WatchPresences};
use headcount::{AnyNode, AnyPresence, Command, Diff, Event};
use headcount_examples::launcher::{self, BoxError};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;

/// The listed rooms. Any other name is a private room.
const ROOMS: [&str; 3] = ["arena", "tavern", "harbour"];
/// A player who returns within this time, as after a reload, has not left.
const LEAVE_DELAY: Duration = Duration::from_secs(5);
/// A silent browser is pinged after this time, and disconnected after twice that.
const PING_INTERVAL: Duration = Duration::from_secs(15);

type Counts = watch::Receiver<BTreeMap<&'static str, usize>>;

#[tokio::main]
async fn main() -> ExitCode {
    let hint = "Open two of the pages, and then reload one, or kill its process.";
    launcher::run("lobby", hint, async |listener, listen, seeds| {
        let mut config = Layers::new().environment(std::env::vars_os())?.finish()?;
        if config.redis.url.is_none() {
            (config.listen, config.seeds) = (listen, seeds);
        }
        let node = AnyNode::start(config).await?;
        println!("http://{}", listener.local_addr()?);
        node.ready().await?;
        let presence = node.presence();
        let counts = count_players(&presence).await?;
        let server = HttpServer::new(move || {
            let page = async || web::Html::new(include_str!("page.html"));
            App::new()
                .app_data(web::Data::new(presence.clone()))
                .app_data(web::Data::new(counts.clone()))
                .route("/", web::get().to(page))
                .route("/socket", web::get().to(connect))
        });
        let server = server.shutdown_timeout(0).listen(listener.into_std()?)?;
        server.run().await?; // until Ctrl-C or SIGTERM
        Ok(node.leave().await?)
    })
    .await
}

/// Follows each room's number of players. `watch_presence_counts` does this for any number of
/// rooms, but does not delay leaves.
async fn count_players(presence: &AnyPresence) -> Result<Counts, BoxError> {
    let (sender, counts) = watch::channel(BTreeMap::new());
    for room in ROOMS {
        let mut diffs = presence
            .watch_presences(format!("room:{room}"))
            .await?
            .delay_leaves(LEAVE_DELAY);
        let (sender, mut players) = (sender.clone(), 0);
        tokio::spawn(async move {
            while let Some(diff) = diffs.recv().await {
                players = players + diff.arrived.len() - diff.gone.len();
                sender.send_if_modified(|all| all.insert(room, players) != Some(players));
            }
        });
    }
    Ok(counts)
}

#[derive(Deserialize)]
struct Join {
    room: String,
    name: String,
}

async fn connect(
    request: HttpRequest,
    body: web::Payload,
    join: web::Query<Join>,
    presence: web::Data<AnyPresence>,
    counts: web::Data<Counts>,
) -> actix_web::Result<HttpResponse> {
    if [&join.room, &join.name]
        .iter()
        .any(|it| !(1..=24).contains(&it.chars().count()))
    {
        let reason = "choose a room and a name of 1 to 24 characters each";
        return Ok(HttpResponse::BadRequest().body(reason));
    }
    let (response, socket, frames) = actix_ws::handle(&request, body)?;
    actix::spawn(async move {
        // A service runs its commands in order, so players who shared one would wait for each other.
        let service = PresenceService::new(AnyPresence::clone(&presence)).start();
        let (browser, counts) = (Browser(socket.clone()).start(), Counts::clone(&counts));
        let outcome = play(&join, &service, &browser, socket.clone(), frames, counts).await;
        browser.do_send(Close(outcome.err().map(|error| error.to_string())));
    });
    Ok(response)
}

/// Serves one player, who is present until this returns.
async fn play(
    Join { room, name }: &Join,
    service: &Addr<PresenceService>,
    browser: &Addr<Browser>,
    mut socket: Session,
    mut frames: MessageStream,
    mut counts: Counts,
) -> Result<(), BoxError> {
    let room = &format!("room:{room}");
    service
        .send(Subscribe::topic(room, browser.clone().recipient()))
        .await??;
    let _seat = service.send(Track::new(room, name, "")).await??;
    let watch = WatchPresences::new(room, browser.clone().recipient());
    service.send(watch.delay_leaves(LEAVE_DELAY)).await??;
    counts.mark_changed();
    let (mut pings, mut is_silent) = (tokio::time::interval(PING_INTERVAL), false);
    loop {
        tokio::select! {
            frame = frames.next() => match frame.transpose()? {
                Some(Frame::Text(text)) => {
                    let message = json!({ "chat": { "name": name, "text": &*text } }).to_string().into();
                    service.send(Command::Publish { topic: room.clone().into(), message }).await??;
                }
                Some(Frame::Close(_)) | None => return Ok(()),
                Some(_) => is_silent = false,
            },
            Ok(()) = counts.changed() => {
                let rooms = json!({ "rooms": *counts.borrow_and_update() });
                socket.text(rooms.to_string()).await?;
            }
            _ = pings.tick() => {
                if std::mem::replace(&mut is_silent, true) {
                    return Ok(());
                }
                socket.ping(b"").await?;
            }
        }
    }
}

/// The sending half of a WebSocket. Its subscriptions end when it stops.
struct Browser(Session);

impl Actor for Browser {
    type Context = Context<Self>;
}

impl Browser {
    /// The next message waits, so a slow browser gets merged diffs and gaps, not a growing queue.
    fn send(&self, text: String, context: &mut Context<Self>) {
        let mut socket = self.0.clone();
        context.wait(async move { _ = socket.text(text).await }.into_actor(self));
    }
}

impl Handler<Diff> for Browser {
    type Result = ();

    fn handle(&mut self, diff: Diff, context: &mut Context<Self>) {
        self.send(json!({ "presence": diff }).to_string(), context);
    }
}

impl Handler<Event> for Browser {
    type Result = ();

    fn handle(&mut self, event: Event, context: &mut Context<Self>) {
        let text = match event {
            Event::Message { payload, .. } => String::from_utf8_lossy(&payload).into_owned(),
            _ => json!({ "chat": { "text": "Some messages may be missing." } }).to_string(),
        };
        self.send(text, context);
    }
}

/// Ends the connection, with the reason if it is an error.
#[derive(Message)]
#[rtype(result = "()")]
struct Close(Option<String>);

impl Handler<Close> for Browser {
    type Result = ();

    fn handle(&mut self, Close(error): Close, context: &mut Context<Self>) {
        error.inspect(|error| eprintln!("a player was disconnected: {error}"));
        actix::spawn(self.0.clone().close(None));
        context.stop();
    }
}
