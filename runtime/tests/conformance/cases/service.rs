//! `PresenceService` keeps the order of messages that are not awaited.

use std::time::Duration;

use actix::prelude::*;
use headcount::service::{PresenceService, Subscribe};
use headcount::{Bytes, Command, Event, Presence as _, Reply};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::fixture::{Fixture, TIMEOUT};

cases!(unawaited_messages_keep_their_order);

struct Recorder(mpsc::UnboundedSender<Event>);

impl Actor for Recorder {
    type Context = Context<Self>;
}

impl Handler<Event> for Recorder {
    type Result = ();

    fn handle(&mut self, event: Event, _: &mut Context<Self>) {
        self.0.send(event).unwrap();
    }
}

fn command(line: &str) -> Command {
    let words: Vec<Bytes> = line.split(' ').map(|it| it.to_owned().into()).collect();
    Command::parse(&words).unwrap()
}

async fn unawaited_messages_keep_their_order<B: Backend>() {
    // actix needs tokio.
    if Handle::try_current().is_err() {
        return;
    }
    let fixture = Fixture::<B>::start().await;
    let presence = fixture.any();
    let scenario = async {
        let service = PresenceService::new(presence.clone()).start();
        let (sender, mut events) = mpsc::unbounded_channel();
        let recorder = Recorder(sender).start();
        for number in 0..5 {
            service.do_send(Subscribe::topic(number, recorder.clone().recipient()));
            service.do_send(command(&format!("PUBLISH {number} hello")));
            assert!(matches!(events.recv().await, Some(Event::Message { .. })));

            service.do_send(command("RPUSH jobs one"));
            let popped = service.send(command("BRPOP jobs 0"));
            service.send(command("DEL jobs")).await.unwrap().unwrap();
            assert_ne!(popped.await.unwrap().unwrap(), Reply::Nil);
        }

        let cancelled = service.send(command("BRPOP jobs 0"));
        service.send(command("LLEN jobs")).await.unwrap().unwrap();
        drop(cancelled);
        service
            .send(command("RPUSH jobs kept"))
            .await
            .unwrap()
            .unwrap();
        let popped = presence.brpop("jobs", Duration::ZERO).await.unwrap();
        assert_eq!(popped.unwrap().1, "kept");
    };
    let finished = timeout(TIMEOUT, LocalSet::new().run_until(scenario)).await;
    finished.expect("each message takes effect");
}
