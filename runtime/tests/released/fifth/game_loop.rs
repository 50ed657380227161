//! A server without `async` or a tokio runtime.

use std::time::{Duration, Instant};

use headcount::actors::ServerOptions;
use headcount::{Call, Event, Presence as _, block_on, call};

use super::{TIMEOUT, builder, start};

/// Runs ticks until one has a result.
fn tick_until<T>(mut tick: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(result) = tick() {
            return result;
        }
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_loop_writes_and_publishes_to_another_node() {
    let first = block_on(start(builder("a")));
    let second = block_on(start(builder("b").seeds([first.me().addr.to_string()])));
    let mut subscribing = call!(second.presence().subscribe("chat"));
    let mut chat = tick_until(|| subscribing.poll()).unwrap();
    assert!(subscribing.poll().is_none() && chat.try_recv().is_err());

    let session = first.immediate().session();
    session.hset("positions", "ann", 12).unwrap();
    session.publish("chat", "hello").unwrap();
    assert!(matches!(tick_until(|| chat.try_recv().ok()), Event::Message { payload, .. } if payload == "hello"));
    let position = || second.immediate().hget("positions", "ann").unwrap();
    assert_eq!(tick_until(position), "12");
    drop(session);
    tick_until(|| position().is_none().then_some(()));
}

#[test]
fn a_call_copies_its_arguments_and_can_be_cancelled_or_detached() {
    let node = block_on(start(builder("a")));
    let lock = |name: String| call!(node.lock(&name));
    let [mut first, mut cancelled, mut last] = ["boss"; 3].map(String::from).map(lock);
    let held = tick_until(|| first.poll()).unwrap();
    assert!(cancelled.poll().is_none() && last.poll().is_none());
    drop((cancelled, held));
    assert!(tick_until(|| last.poll()).unwrap().is_held());

    call!(node.presence().atomic().incr("tickets")).detach();
    assert_eq!(tick_until(|| node.immediate().get("tickets").unwrap()), "1");
}

#[test]
fn a_loop_serves_a_match() {
    let node = block_on(start(builder("a")));
    let matchmaking = node.matchmaking("arena");
    let mut server = matchmaking.serve(ServerOptions::new("127.0.0.1:7777")).unwrap();
    let pool = matchmaking.pool("co-op", 2);
    let mut queueing = call!(pool.queue(["ann", "bob"], 1500));
    let assignment = tick_until(|| {
        assert!(queueing.poll().is_none());
        server.try_recv().ok()
    });
    let mut accepting = Call::new(assignment.accept());
    let mut running = None;
    let found = tick_until(|| {
        running = running.take().or(accepting.poll());
        queueing.poll()
    });
    assert_eq!(found.unwrap().address.as_deref(), Some("127.0.0.1:7777"));
}
