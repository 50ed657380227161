//! A lobby with chat on three processes, each a headless Bevy app.
//!
//!     cargo run -p headcount-bevy --example bevy_lobby
//!
//! Once the lobby is full, each player draws a unique seat number and announces it in the chat.

#![allow(clippy::needless_pass_by_value)] // systems take their parameters by value

use std::time::Duration;

use bevy_app::{App, AppExit, ScheduleRunnerPlugin, Startup, Update};
use bevy_ecs::prelude::*;
use headcount::{Node, Presence, call};
use headcount_bevy::{Headcount, HeadcountPlugin, Output, Pending, PlayerJoined, TopicMessage};
use headcount_examples::processes::{self, PLAYERS, PORTS};

const TICK: Duration = Duration::from_millis(16);
const MAX_TICKS: u32 = 60 * 60;

#[derive(Component)]
struct Player(String);

fn main() -> Result<AppExit> {
    let others = processes::start_others()?;
    let player = processes::player();
    let builder = Node::builder(format!("server-{player}")).listen(PORTS);
    let builder = builder.save_on_leave(false); // each run starts empty
    let mut app = App::new();
    app.add_plugins(ScheduleRunnerPlugin::run_loop(TICK))
        .add_plugins(HeadcountPlugin::start(builder.seeds([PORTS]))?)
        .add_systems(Startup, enter)
        .add_systems(Update, (draw_seat, announce_seat, chat, time_out));
    let exit = app.run();
    processes::wait_for(others)?;
    Ok(exit)
}

fn enter(mut commands: Commands, headcount: Res<Headcount>) -> Result {
    let name = processes::player();
    commands.spawn((
        headcount.subscribe("chat")?,
        headcount.watch_presences("lobby")?,
    ));
    commands.spawn((headcount.track("lobby", &name, "")?, Player(name)));
    Ok(())
}

fn draw_seat(
    mut commands: Commands,
    headcount: Res<Headcount>,
    player: Single<Entity, With<Player>>,
    mut joins: MessageReader<PlayerJoined>,
    mut joined: Local<usize>,
) {
    for join in joins.read() {
        let server = headcount.node().me().node;
        println!("{server}: {} joined", String::from_utf8_lossy(&join.key));
        *joined += 1;
        if *joined == PLAYERS.len() {
            let seating = call!(headcount.presence().atomic().incr("seats"));
            commands.entity(*player).insert(Pending::new(seating));
        }
    }
}

fn announce_seat(
    headcount: Res<Headcount>,
    seated: Query<(&Player, &Output<i64>), Added<Output<i64>>>,
) -> Result {
    for (Player(name), Output(seat)) in seated {
        headcount.publish("chat", format!("<{name}> I have seat {seat}"))?;
    }
    Ok(())
}

fn chat(
    headcount: Res<Headcount>,
    mut messages: MessageReader<TopicMessage>,
    mut received: Local<usize>,
    mut exit: MessageWriter<AppExit>,
) {
    for message in messages.read() {
        let server = headcount.node().me().node;
        println!("{server}: {}", String::from_utf8_lossy(&message.payload));
        *received += 1;
    }
    if *received == PLAYERS.len() {
        exit.write(AppExit::Success);
    }
}

fn time_out(mut ticks: Local<u32>, mut exit: MessageWriter<AppExit>) {
    *ticks += 1;
    if *ticks == MAX_TICKS {
        eprintln!("not every player has chatted within a minute");
        exit.write(AppExit::error());
    }
}
