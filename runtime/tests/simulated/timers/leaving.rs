//! The limited wait of a leaving node for its presence actor's mailbox.

use actix::{Context, Handler, Message};
use headcount::service::PresenceActor;
use headcount::{Command, Reply};
use headcount_simulations::Simulation;

const BACKLOG: usize = 30_000;

/// Only takes a place in the mailbox.
#[derive(Message)]
#[rtype(result = "()")]
struct Filler;

impl Handler<Filler> for PresenceActor {
    type Result = ();

    fn handle(&mut self, _: Filler, _: &mut Context<Self>) {}
}

#[test]
fn a_leave_executes_the_messages_that_were_sent_before_it() {
    Simulation::new(0).nodes(1).run(|world| {
        world.start_all();
        let node = world.node("n0");
        let reply = world.on("n0", async move |_| {
            // The actor shares this thread, so the leave begins before any message has run.
            let actor = node.presence_actor();
            (0..BACKLOG).for_each(|_| actor.do_send(Filler));
            let write = Command::parse(&["INCR".into(), "count".into()]).unwrap();
            let last = actor.clone().send(write);
            node.leave().await;
            last.await
        });
        assert_eq!(reply, Ok(Ok(Reply::Integer(1))));
    });
}
