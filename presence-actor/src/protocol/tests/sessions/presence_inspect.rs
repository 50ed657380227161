//! An operator's totals, pages and searches do a bounded amount of work. The property test in
//! `presence_queries` compares them with the full lists.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::InspectLimits;
use crate::format::dot::Owner;
use crate::internal::{PresenceTotals, SessionInfo, TopicScan};
use crate::protocol::State;
use crate::protocol::tests::world::World;
use crate::replica::presences::Presences;
use crate::replica::presences::keys::topic_key;
use crate::types::limits::Limits;

const LIMITS: InspectLimits = InspectLimits { items: 2, bytes: 2 };

/// Compares the totals, the fullest topics, and with an index the pages and searches, with the
/// lists of all topics.
pub(super) fn compare(state: &State, lists: &BTreeMap<&str, Presences>, world: &World) {
    let size = |list: &Presences| list.values().map(Vec::len).sum::<usize>();
    let totals = state.presence_totals();
    let ignoring_expiry = lists.keys().map(|topic| {
        let copy = state.copy_presences(&topic_key(topic.as_bytes()), WallMs(0));
        size(&copy.unwrap().presences())
    });
    assert_eq!(totals.sessions, ignoring_expiry.sum::<usize>());
    let connected: usize = totals.by_node.values().sum();
    assert_eq!(totals.sessions, connected + totals.away_sessions);
    let mut occupied: Vec<_> = (lists.iter().filter(|(_, list)| !list.is_empty()))
        .map(|(topic, list)| (Bytes::copy_from_slice(topic.as_bytes()), size(list)))
        .collect();
    occupied.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let mut scan = TopicScan::new(2);
    while !scan.is_finished() {
        state.scan_topics(&mut scan, 1, world.now);
    }
    assert_eq!(scan.occupied, occupied.len());
    assert_eq!(scan.fullest, occupied[..occupied.len().min(2)]);

    let Some(inspector) = state.presence_inspector(LIMITS, world.now) else {
        return;
    };
    let mut by_key = Vec::new();
    for (topic, list) in lists {
        let keys = (list.iter()).flat_map(|(key, sessions)| vec![key; sessions.len()]);
        let paged = all_pages(state, topic.as_bytes(), world).into_iter();
        let lengths = keys.clone().map(Bytes::len);
        assert!(paged.map(|it| it.key_bytes).eq(lengths), "{topic:?}");
        by_key.extend(keys.map(|key| (key, topic.as_bytes())));
    }
    by_key.sort();
    for prefix in ["", "a", "ab", "b"].map(str::as_bytes) {
        let all = by_key.iter().filter(|(key, _)| key.starts_with(prefix));
        let all: Vec<_> = all.map(|(key, topic)| (key.len(), *topic)).collect();
        let found = inspector.find(prefix);
        assert_eq!(found.next.is_some(), all.len() > LIMITS.items);
        let found = (found.sessions.iter()).map(|it| (it.key_bytes, &it.topic[..]));
        assert!(found.eq(all.into_iter().take(LIMITS.items)), "{prefix:?}");
    }
}

fn all_pages(state: &State, topic: &[u8], world: &World) -> Vec<SessionInfo> {
    let inspector = state.presence_inspector(LIMITS, world.now).unwrap();
    let (mut sessions, mut cursor) = (Vec::new(), None::<Bytes>);
    loop {
        let page = inspector.page(topic, cursor.as_deref()).unwrap();
        assert!(page.sessions.len() <= LIMITS.items);
        sessions.extend(page.sessions);
        cursor = page.next;
        if cursor.is_none() {
            return sessions;
        }
    }
}

fn track(world: &mut World, node: usize, topic: &str, key: &[u8]) -> Bytes {
    let replica = &mut world.nodes[node].replica;
    let topic = topic_key(topic.as_bytes());
    let tracked = replica.track(Owner::NODE, &topic, key, b"meta", world.now);
    tracked.unwrap().1
}

#[test]
fn totals_follow_a_node_that_goes_down_and_returns() {
    let mut world = World::new(2);
    for (node, topic) in [(0, "lobby"), (1, "lobby"), (1, "room")] {
        track(&mut world, node, topic, b"alice");
    }
    let replica = &mut world.nodes[1].replica;
    (replica.hset(Owner::NODE, b"not a topic", &[b"a", b"b"], world.now)).unwrap();
    world.flush();
    let [a, b] = [0, 1].map(|node| world.nodes[0].author(world.origin(node)).node);
    let both = PresenceTotals {
        away_sessions: 0,
        sessions: 3,
        local_sessions: 1,
        by_node: [(a.clone(), 1), (b, 2)].into(),
        topics: 2,
    };
    assert_eq!(world.nodes[0].presence_totals(), both);
    world.mark_down(1);
    let totals = world.nodes[0].presence_totals();
    assert_eq!((totals.sessions, totals.by_node), (1, [(a, 1)].into()));
    world.introduce(0, 1);
    world.flush();
    assert_eq!(world.nodes[0].presence_totals(), both);
    world.mark_gone_at(0, 1);
    world.work();
    assert_eq!(world.nodes[0].presence_totals().topics, 1);
}

#[cfg(debug_assertions)]
#[test]
fn no_step_visits_more_entries_as_topics_and_sessions_grow() {
    use crate::collections::work::visited_entries;

    fn cost(step: impl FnOnce()) -> u64 {
        let before = visited_entries();
        step();
        visited_entries() - before
    }

    let mut world = World::new(2);
    for number in 0..3000 {
        track(&mut world, 0, "lobby", b"guest");
        let room = format!("room:{}", number / 6);
        track(&mut world, number % 2, &room, b"guest");
    }
    world.flush();
    // The size of a small topic now takes a scan of its sessions.
    world.mark_down(1);
    let state = &world.nodes[0];
    assert_eq!(cost(|| drop(state.presence_totals())), 0);
    let mut scan = TopicScan::new(1);
    while !scan.is_finished() {
        // The budget, and one more segment of 32 rooms.
        assert!(cost(|| state.scan_topics(&mut scan, 100, world.now)) <= 100 + 32 * 7);
    }
    assert_eq!(scan.fullest, [("lobby".into(), 3000)]);
    assert!(state.presence_inspector(LIMITS, world.now).is_none());

    let replica = &mut world.nodes[0].replica;
    replica.build_presence_index(usize::MAX, world.now);
    let inspector = replica.presence_inspector(LIMITS, world.now).unwrap();
    assert!(cost(|| drop(inspector.find(b"guest"))) < 20);
    let limits = InspectLimits { bytes: 5, ..LIMITS };
    let inspector = replica.presence_inspector(limits, world.now).unwrap();
    let mut cursor = None::<Bytes>;
    for _ in 0..1500 {
        let turn = || cursor = inspector.page(b"lobby", cursor.as_deref()).unwrap().next;
        assert!(cost(turn) < 20);
    }
    assert_eq!(cursor, None);
}

#[test]
fn huge_keys_end_a_page_early_and_a_lost_cursor_is_reported() {
    let mut world = World::new(1);
    let fields = b"ab".map(|last| {
        let key = [vec![b'x'; 1024 * 1024], vec![last]].concat();
        track(&mut world, 0, "lobby", &key)
    });
    (world.nodes[0].replica).build_presence_index(usize::MAX, world.now);
    let page = |world: &World, cursor: Option<&[u8]>| {
        let inspector = world.nodes[0].presence_inspector(LIMITS, world.now);
        inspector.unwrap().page(b"lobby", cursor)
    };
    let first = page(&world, None).unwrap();
    let [session] = &first.sessions[..] else {
        panic!("{first:?}");
    };
    assert_eq!(
        (&session.key[..], &session.meta[..]),
        (&b"xx"[..], &b"me"[..])
    );
    assert_eq!(
        page(&world, first.next.as_deref()).unwrap().sessions.len(),
        1
    );
    let replica = &mut world.nodes[0].replica;
    (replica.hdel(&topic_key(b"lobby"), &[&fields[1]], world.now)).unwrap();
    assert_eq!(page(&world, first.next.as_deref()), None);
    assert_eq!(page(&world, Some(b"not a cursor")), None);
}

#[test]
fn there_is_room_for_the_index_until_it_would_exceed_the_memory_limit() {
    let limits = Limits {
        max_memory_bytes: 100_000,
        ..Limits::default()
    };
    let mut world = World::with_limits(1, &limits);
    let mut sessions = 0;
    while world.nodes[0].has_room_for_presence_index() {
        sessions += 1;
        let room = format!("room:{}", sessions / 6);
        track(&mut world, 0, &room, sessions.to_string().as_bytes());
    }
    let replica = &mut world.nodes[0].replica;
    assert!(replica.memory_bytes() < 90_000);
    replica.build_presence_index(usize::MAX, world.now);
    assert!((100_001..101_000).contains(&replica.memory_bytes()));
    assert!(replica.has_room_for_presence_index(), "it exists");
}
