//! The lobby in a simulation. actix-web's server needs real sockets and threads, so this hands the
//! simulated connections to the lobby's handler itself.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use actix_web::body::MessageBody as _;
use actix_web::{FromRequest as _, dev, test::TestRequest, web};
use futures::{SinkExt as _, StreamExt as _};
use headcount::AnyNode;
use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::signal::unix::{SignalKind, signal};
use headcount_simulations::{Client, ServerResult, Simulation, reached, with_state};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Message, protocol::Role};

use crate::player::Join;

const PLAYERS: usize = 4;
const WINDOW: Duration = Duration::from_secs(5);

/// Long enough for the servers to time out the connections of players who have vanished.
const SETTLE_TIME: Duration = Duration::from_secs(45);

/// What one page shows.
#[derive(Debug, Default, Clone, PartialEq)]
struct Page {
    here: BTreeSet<String>,
    friends: BTreeMap<String, Vec<Value>>,
}

/// Each player's page, once all have settled.
type Pages = BTreeMap<String, Page>;

async fn server() -> ServerResult {
    let mut terminate = signal(SignalKind::terminate())?;
    let node = AnyNode::from_env().await?;
    let serving = async {
        node.ready().await?;
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        loop {
            tokio::task::spawn_local(upgrade(node.clone(), listener.accept().await?.0));
        }
    };
    let outcome: ServerResult = tokio::select! {
        outcome = serving => outcome,
        Err(error) = crate::player::record_logouts(&node, crate::OFFLINE_AFTER) => Err(error),
        _ = terminate.recv() => Ok(()),
    };
    node.leave().await?;
    outcome
}

/// Two bytes replace the HTTP request: the player's number, and whether they want a duel.
async fn upgrade(node: AnyNode, mut stream: TcpStream) -> ServerResult {
    let name = format!("c{}", stream.read_u8().await?);
    let room = ["tavern", "duel"][usize::from(stream.read_u8().await?)].to_owned();
    let request = TestRequest::default()
        .insert_header(("upgrade", "websocket"))
        .insert_header(("connection", "upgrade"))
        .insert_header(("sec-websocket-version", "13"))
        .insert_header(("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="))
        .to_http_request();
    let (reader, mut writer) = stream.into_split();
    let chunks = futures::stream::unfold(reader, async |mut reader| {
        let mut chunk = Vec::new();
        let length = reader.read_buf(&mut chunk).await.ok()?;
        (length > 0).then(|| (Ok(chunk.into()), reader))
    });
    let body =
        web::Payload::from_request(&request, &mut dev::Payload::from(chunks.boxed_local())).await?;
    let (join, node) = (web::Query(Join { room, name }), web::Data::new(node));
    let response = crate::connect(request, body, join, node, web::Data::new(WINDOW)).await?;
    let mut frames = pin!(response.into_body());
    while let Some(frame) = std::future::poll_fn(|cx| frames.as_mut().poll_next(cx)).await {
        writer.write_all(&frame?).await?;
    }
    Ok(())
}

async fn browser(client: Client) -> ServerResult {
    let mut visits = 0;
    while client.is_running() {
        visits += 1;
        let is_duel = (visits + client.index()).is_multiple_of(2);
        drop(timeout(Duration::from_secs(4), visit(&client, is_duel, |_| ())).await);
        sleep(Duration::from_millis(200)).await;
    }
    // The first player to return must not change the pages of the others.
    let settled_at = Instant::now() + SETTLE_TIME;
    let show = |page: &Page| {
        if Instant::now() < settled_at {
            with_state(|pages: &mut Pages| pages.insert(client.name().into(), page.clone()));
        }
    };
    let last_visit = timeout(SETTLE_TIME + 2 * WINDOW, visit(&client, false, show)).await;
    assert!(
        last_visit.is_err(),
        "disconnected without a fault: {last_visit:?}"
    );
    Ok(())
}

async fn visit(client: &Client, is_duel: bool, show: impl Fn(&Page)) -> ServerResult {
    let mut stream = TcpStream::connect(client.any_server(80)).await?;
    stream
        .write_all(&[u8::try_from(client.index())?, is_duel.into()])
        .await?;
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
    for friend in 0..PLAYERS {
        socket
            .send(Message::text(format!("/follow c{friend}")))
            .await?;
    }
    socket.send(Message::text("/status ready")).await?;
    // The first word tells the visits of one player apart.
    let (began_at, mut sent) = (Instant::now(), 0);
    let sender = format!(
        "{:x}",
        std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), began_at)
    );
    let (mut page, mut last_heard) = (Page::default(), BTreeMap::new());
    let mut typing = interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            _ = typing.tick() => {
                sent += 1;
                socket.send(Message::text(format!("{sender} {sent}"))).await?;
            }
            frame = socket.next() => if let Message::Text(text) = frame.ok_or("closed")?? {
                let output: Value = serde_json::from_str(&text)?;
                check_chat(&output, &mut last_heard);
                page.apply(&output);
                show(&page);
            }
        }
    }
}

/// Each sender's lines arrive in order, and a notice precedes a missing one.
fn check_chat(output: &Value, last_heard: &mut BTreeMap<String, (u32, bool)>) {
    if output.get("notice").is_some() {
        for (_, may_skip) in last_heard.values_mut() {
            *may_skip = true;
        }
    }
    let line = output["chat"]["text"]
        .as_str()
        .and_then(|it| it.split_once(' '));
    if let Some((sender, Ok(number))) = line.map(|(sender, number)| (sender, number.parse())) {
        reached("a chat");
        if let Some((last, may_skip)) = last_heard.insert(sender.to_owned(), (number, false)) {
            assert!(
                number == last + 1 || may_skip && number > last,
                "line {number} of {sender} follows line {last}"
            );
        }
    }
}

impl Page {
    fn apply(&mut self, output: &Value) {
        let players = |update: &Value| update["players"].as_object().cloned().unwrap_or_default();
        let is_gone = |update: &Value, name: &str| {
            update["gone"]
                .as_array()
                .is_some_and(|it| it.contains(&name.into()))
        };
        let (presence, friends) = (&output["presence"], &output["friends"]);
        self.here.extend(players(presence).keys().cloned());
        self.here.retain(|name| !is_gone(presence, name));
        for (name, sessions) in players(friends) {
            let statuses = sessions.as_array().into_iter().flatten();
            self.friends.insert(
                name,
                statuses.map(|it| it["meta"]["text"].clone()).collect(),
            );
        }
        self.friends.retain(|name, _| !is_gone(friends, name));
        if output.get("full").is_some() {
            reached("a full duel");
        }
    }
}

#[test]
fn every_page_ends_with_the_players_who_are_there() {
    let names = || (0..PLAYERS).map(|it| format!("c{it}"));
    let expected = Page {
        here: names().collect(),
        friends: names().map(|it| (it, vec!["ready".into()])).collect(),
    };
    let simulation = Simulation::new(0).tick(Duration::from_millis(20));
    (simulation.main(server).clients(PLAYERS, browser).explore())
        .sometimes("a chat")
        .sometimes("a full duel")
        .at_end("the pages are right", move |_| {
            let all: Pages = names().map(|it| (it, expected.clone())).collect();
            assert_eq!(with_state(|pages: &mut Pages| pages.clone()), all);
        })
        .run(2..4);
}
