//! Streams keep their order across home nodes, and their type across concurrent removals.

use super::*;
use crate::format::atomic::{Edit, NewEntry, NewEntryId, StreamTrim, TrimThreshold};
use crate::format::encoding::stream::StreamEntry;
use crate::types::message_id::StreamId;

fn max_len(len: u64) -> StreamTrim {
    StreamTrim {
        threshold: TrimThreshold::MaxLen(len),
        limit: u64::MAX,
    }
}

fn xadd(name: &str, trim: Option<StreamTrim>) -> AtomicCommand {
    let entry = NewEntry {
        id: NewEntryId::Generated,
        fields: StreamEntry::encode_fields(&[b"f", b"v"]),
        creates_stream: true,
        trim,
    };
    AtomicCommand::Edit {
        key: key(name),
        edit: Edit::AppendEntry(Box::new(entry)),
    }
}

fn added_id(call: &mut CallHandle) -> StreamId {
    StreamId::from_reply(call.outcome().unwrap().unwrap().into_number())
}

impl World {
    fn append(&mut self, node: usize, name: &str) -> StreamId {
        let mut call = self.call(node, xadd(name, None));
        self.flush();
        added_id(&mut call)
    }

    fn stream_ids(&self, node: usize, name: &str) -> Vec<StreamId> {
        let stream = self.nodes[node].stream(name.as_bytes(), self.now).unwrap();
        let entries = stream
            .into_iter()
            .flat_map(|stream| stream.range(StreamId::MIN..=StreamId::MAX));
        entries.map(|entry| entry.id).collect()
    }

    fn pass(&mut self, from: usize, to: usize) {
        self.transmit(from, usize::MAX);
        while self.deliver(from, to, false) {}
        self.work();
    }
}

#[test]
fn no_node_sees_a_new_homes_entry_before_the_last_one_of_the_old_home() {
    let mut world = World::new(3);
    let name = world.key_with_home(2);
    world.mark_down(2);
    let next_home = world.home(0, &name);
    let reader = 1 - next_home;

    let mut world = World::new(3);
    let mut ids = vec![world.append(2, &name)];
    ids.push(added_id(&mut world.call(2, xadd(&name, None))));
    world.pass(2, next_home);
    world.isolate(2);
    world.mark_down(2);
    assert_eq!(world.stream_ids(reader, &name), ids[..1]);
    let mut call = world.call(next_home, xadd(&name, None));
    let mut seen = Vec::new();
    for _ in 0..40 {
        for (from, to) in [(next_home, reader), (reader, next_home)] {
            world.pass(from, to);
            seen.push(world.stream_ids(reader, &name));
        }
        world.advance(200);
        world.gossip(next_home);
        world.gossip(reader);
    }
    world.run_rounds(10);
    seen.push(world.stream_ids(reader, &name));
    ids.push(added_id(&mut call));
    assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?}");
    assert!(seen.iter().all(|seen| ids.starts_with(seen)), "{seen:?}");
    assert_eq!(seen.last(), Some(&ids));
}

#[test]
fn the_next_home_does_not_repeat_an_append_that_trimmed() {
    for len in [0, 1, 2] {
        let mut world = World::new(3);
        let name = world.key_with_home(2);
        world.append(0, &name);
        world.append(0, &name);
        let mut call = world.call(0, xadd(&name, Some(max_len(len))));
        world.pass(0, 2);
        world.pass(2, 1);
        world.isolate(2);
        world.mark_down(2);
        world.run_rounds(30);
        let stream = world.nodes[0].stream(name.as_bytes(), world.now);
        let stream = stream.unwrap().unwrap();
        assert_eq!(stream.len() as u64, len);
        assert_eq!(stream.totals().last_id, added_id(&mut call));
        assert_eq!(stream.totals().entries_added, 3);
        assert_eq!(world.nodes[0].digest(), world.nodes[2].digest());
    }
}

#[test]
fn an_entry_that_survives_a_concurrent_del_is_still_a_stream() {
    let mut world = World::new(2);
    let name = world.key_with_home(1);
    world.append(1, &name);
    world.del(0, &name);
    let survivor = world.append(1, &name);
    world.settle_and_prune();
    assert_eq!(world.stream_ids(0, &name), [survivor]);
    world.assert_converged();
}

#[test]
fn concurrent_removals_keep_the_last_id_and_the_expiry() {
    let mut world = World::new(3);
    let name = world.key_with_home(2);
    let ids = [world.append(2, &name), world.append(2, &name)];
    let (key, now) = (name.as_bytes(), world.now);
    world.nodes[2].replica.expire(key, 1000, now).unwrap();
    world.flush();
    let trimmed = world.nodes[0].replica.trim_stream(key, max_len(0), now);
    let deleted = world.nodes[1].replica.delete_entries(key, &ids[..1], now);
    assert_eq!((trimmed, deleted), (Ok(2), Ok(1)));
    world.flush();
    for node in &world.nodes {
        let stream = node.stream(key, now).unwrap().unwrap();
        let totals = stream.totals();
        assert_eq!([totals.max_deleted_id, totals.last_id], ids);
        assert_eq!(stream.len(), 0);
        assert_eq!(node.ttl(key, now).unwrap().as_seconds(), 1000);
    }
}

#[test]
fn a_concurrent_push_adds_no_entry() {
    let mut world = World::new(2);
    let name = world.key_with_home(1);
    let mut warm = world.call(1, pop(&name));
    world.flush();
    assert_eq!(warm.outcome(), Some(Ok(AtomicReply::Nil)));
    world.push(0, &name, &["element"]);
    let id = world.append(1, &name);
    assert_eq!(world.stream_ids(0, &name), [id]);
    let stream = world.nodes[0].stream(name.as_bytes(), world.now);
    assert_eq!(stream.unwrap().unwrap().len(), 1);
}

#[test]
fn ids_grow_after_a_del_while_they_are_ahead_of_the_clock() {
    let mut world = World::new(3);
    let name = world.key_with_home(0);
    world.append(0, &name);
    world.add(member(3, 0), Limits::default());
    world.flush();
    let name = world.key_with_home(0);
    let mut call = world.call(0, xadd(&name, None));
    world.flush();
    let before = added_id(&mut call);
    assert!(before.ms > world.now.0);
    world.del(0, &name);
    assert!(world.append(0, &name) > before);
}

#[test]
fn a_remote_home_reports_wrong_types_by_name() {
    let mut world = World::new(2);
    let name = world.key_with_home(1);
    world.append(0, &name);
    for command in [pop(&name), incr(&name)] {
        let mut call = world.call(0, command);
        world.flush();
        let error = call.outcome().unwrap().unwrap_err();
        assert!(
            matches!(&error, Error::ForeignType { found, .. } if found == "stream"),
            "{error}"
        );
    }
    world.set(0, &name, "text");
    let mut call = world.call(0, xadd(&name, None));
    world.flush();
    let expected = Error::NotAStream {
        key: name.into(),
        found: Type::String,
    };
    assert_eq!(call.outcome(), Some(Err(expected)));
}
