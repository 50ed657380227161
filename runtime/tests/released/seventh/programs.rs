//! Small programs that use what the release added to the library, by the paths of its new modules.

use std::time::Duration;

use actix::prelude::*;
use headcount::node::AnyNode;
use headcount::presence::{AnyPresence, Command, LocalPresence};
use headcount::pubsub::Event;
use headcount::rooms::{Emitter, SocketEvent};
use headcount::service::{PresenceService, Subscribe, Track, WatchPresenceCounts, WatchPresences};
use headcount::tracking::{CountUpdate, Diff};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{builder, in_time, start};

const HOUR: Duration = Duration::from_hours(1);

fn to_json(value: impl Serialize) -> Value {
    serde_json::to_value(value).unwrap()
}

async fn query_presences(presence: AnyPresence) {
    let _ann = presence.track("room:1", "ann", "level 7").await.unwrap();
    let _bob = presence.track("room:1", "bob", "").await.unwrap();
    let count = json!({"topic": "room:1", "players": 2, "sessions": 2});
    assert_eq!(
        to_json(presence.presence_count("room:1").await.unwrap()),
        count
    );
    assert_eq!(
        to_json(presence.presence_counts("room:").await.unwrap()),
        json!([count])
    );
    assert_eq!(presence.topics_of("bob").await.unwrap(), ["room:1"]);
    assert_eq!(
        presence.presences_of("room:1", "ann").await.unwrap()[0].meta,
        "level 7"
    );

    let first = presence.presence_page("room:1", None, 1).await.unwrap();
    let last = presence
        .presence_page("room:1", first.next.as_deref(), 1)
        .await
        .unwrap();
    assert!(last.presences.contains_key("bob".as_bytes()) && last.next.is_none());
    let first = to_json(first);
    assert_eq!(
        [&first["presences"]["ann"][0]["meta"], &first["next"]],
        ["level 7", "ann"]
    );

    let mut rooms = presence.watch_presence_counts("room:").await.unwrap();
    assert_eq!(
        to_json(in_time(rooms.recv()).await),
        json!({"counts": [count], "snapshot": true})
    );
    let _cat = presence.track("room:2", "cat", "").await.unwrap();
    let counts = json!([{"topic": "room:2", "players": 1, "sessions": 1}]);
    assert_eq!(
        to_json(in_time(rooms.recv()).await),
        json!({"counts": counts, "snapshot": false})
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_queries_agree_with_and_without_a_node() {
    query_presences(LocalPresence::new().into()).await;

    let node = AnyNode::start(builder("a").listen("127.0.0.1:0"))
        .await
        .unwrap();
    node.ready().await.unwrap();
    assert_eq!(node.name(), "a");
    assert!(node.cluster().is_some() && node.presence().cluster().is_some());
    query_presences(node.presence()).await;
    node.leave().await.unwrap();
}

#[tokio::test]
async fn a_delayed_leave_hides_a_reload_from_the_json_for_browsers() {
    let presence = AnyPresence::from(LocalPresence::new());
    let page = presence.track("room", "ann", "old").await.unwrap();
    let joins = json!({"ann": [{"meta": "old", "reference": page.reference().to_string()}]});
    let first =
        json!({"arrived": ["ann"], "gone": [], "joins": joins, "leaves": {}, "snapshot": true});
    assert_eq!(
        to_json(Diff::from(presence.presences("room").await.unwrap())),
        first
    );

    let mut room = presence
        .watch_presences("room")
        .await
        .unwrap()
        .delay_leaves(HOUR);
    assert_eq!(to_json(in_time(room.recv()).await), first);
    drop(page);
    let _page = presence.track("room", "ann", "new").await.unwrap();
    let diff = to_json(in_time(room.recv()).await);
    assert_eq!(
        json!([diff["arrived"], diff["gone"], diff["leaves"]]),
        json!([[], [], joins])
    );
    assert_eq!(diff["joins"]["ann"][0]["meta"], "new");
}

/// Passes on the messages of one type.
struct Socket<M>(UnboundedSender<M>);

impl<M: 'static> Actor for Socket<M> {
    type Context = Context<Self>;
}

impl<M: Message<Result = ()> + 'static> Handler<M> for Socket<M> {
    type Result = ();

    fn handle(&mut self, message: M, _: &mut Context<Self>) {
        drop(self.0.send(message));
    }
}

fn socket<M: Message<Result = ()> + Send + 'static>() -> (Recipient<M>, impl AsyncFnMut() -> M) {
    let (sender, mut receiver) = unbounded_channel();
    (Socket(sender).start().recipient(), async move || {
        in_time(receiver.recv()).await.unwrap()
    })
}

#[actix::test]
async fn a_presence_service_delivers_to_actix_actors() {
    let service = PresenceService::new(LocalPresence::new()).start();
    let _ann = service
        .send(Track::new("room:1", "ann", ""))
        .await
        .unwrap()
        .unwrap();

    let (recipient, mut next_diff) = socket::<Diff>();
    let watch = WatchPresences::new("room:1", recipient).delay_leaves(HOUR);
    let forwarding = service.send(watch).await.unwrap().unwrap();
    assert_eq!(next_diff().await.arrived, ["ann"]);
    forwarding.cancel();

    let (recipient, mut next_update) = socket::<CountUpdate>();
    service
        .send(WatchPresenceCounts::new("room:", recipient))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(next_update().await.counts[0].players, 1);

    let (recipient, mut next_event) = socket::<Event>();
    for subscribe in [
        Subscribe::topic("chat", recipient.clone()),
        Subscribe::pattern("ch*", recipient),
    ] {
        service.send(subscribe).await.unwrap().unwrap();
    }
    let publish = Command::Publish {
        topic: "chat".into(),
        message: "hello".into(),
    };
    service.send(publish).await.unwrap().unwrap();
    for _ in 0..2 {
        let event = next_event().await;
        assert!(
            matches!(&event, Event::Message { payload, .. } if payload == "hello"),
            "{event:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_do_not_get_each_other_s_packets() {
    let node = start(builder("a")).await;
    let shop = node.application_rooms("shop", "/").await.unwrap();
    let game = node.rooms("/").await.unwrap();
    let buyer = shop.connect("ann", "").await.unwrap();
    let player = game.connect("bob", "").await.unwrap();

    let emitter = Emitter::connect([node.me().addr.to_string()])
        .await
        .unwrap();
    assert_eq!(
        emitter
            .application("shop")
            .all()
            .broadcast("sale")
            .await
            .unwrap(),
        1
    );
    assert_eq!(
        emitter
            .application("socket.io")
            .all()
            .broadcast("tick")
            .await
            .unwrap(),
        1
    );
    for (mut socket, payload) in [(buyer, "sale"), (player, "tick")] {
        let event = in_time(socket.recv()).await;
        assert!(
            matches!(&event, Some(SocketEvent::Packet(it)) if it.payload == payload),
            "{event:?}"
        );
    }
}
