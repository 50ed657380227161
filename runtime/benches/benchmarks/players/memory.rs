//! headcount's share of a quiet player's memory: the lobby's calls on three nodes, without sockets.

use actix::{Actor, Addr, Context, Handler};
use headcount::service::{PresenceService, Subscribe, Track, WatchPresences};
use headcount::{Diff, Event};

use super::crowd::ROOM_SIZE;
use crate::harness::measure::{resident_bytes, start_three};

struct Browser;

impl Actor for Browser {
    type Context = Context<Self>;
}

impl Handler<Event> for Browser {
    type Result = ();

    fn handle(&mut self, _: Event, _: &mut Context<Self>) {}
}

impl Handler<Diff> for Browser {
    type Result = ();

    fn handle(&mut self, _: Diff, _: &mut Context<Self>) {}
}

/// Prints the resident bytes for each player.
pub(super) async fn print_share(players: usize) {
    let nodes = start_three().await;
    let services = nodes
        .each_ref()
        .map(|it| PresenceService::new(it.presence()).start());
    let browsers: Vec<Addr<Browser>> = (0..players).map(|_| Browser.start()).collect();
    let (before, mut seats) = (resident_bytes(), Vec::new());
    for (seat, browser) in browsers.iter().enumerate() {
        let (service, room) = (
            &services[seat % 3],
            format!("room:quiet{}", seat / ROOM_SIZE),
        );
        let subscribe = Subscribe::topic(&room, browser.clone().recipient());
        let track = Track::new(&room, format!("p{seat}-0"), "");
        let watch = WatchPresences::new(&room, browser.clone().recipient());
        let (subscribed, tracked, watched) = tokio::join!(
            service.send(subscribe),
            service.send(track),
            service.send(watch)
        );
        assert!(matches!((subscribed, watched), (Ok(Ok(_)), Ok(Ok(_)))));
        seats.push(tracked.expect("the service runs").expect("the node runs"));
    }
    println!("{}", (resident_bytes() - before) / players as u64);
}
