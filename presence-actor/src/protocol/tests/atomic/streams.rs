//! Streams keep their order across leaders, and their type across concurrent removals.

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
fn no_node_sees_a_new_leaders_entry_before_the_last_one_of_the_old_leader() {
    let (next, reader) = (1, 2);
    let mut world = World::new(3);
    let mut ids = vec![world.append(0, KEY)];
    let mut last = world.call(0, xadd(KEY, None));
    world.exchange(&[0, next]);
    ids.push(added_id(&mut last));
    world.mark_down(0);
    assert_eq!(world.stream_ids(reader, KEY), ids[..1]);
    let mut call = world.call(next, xadd(KEY, None));
    let mut seen = Vec::new();
    for _ in 0..40 {
        for (from, to) in [(next, reader), (reader, next)] {
            world.pass(from, to);
            seen.push(world.stream_ids(reader, KEY));
        }
        world.advance(200);
        world.gossip(next);
        world.gossip(reader);
    }
    world.run_rounds(10);
    seen.push(world.stream_ids(reader, KEY));
    ids.push(added_id(&mut call));
    assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?}");
    assert!(seen.iter().all(|seen| ids.starts_with(seen)), "{seen:?}");
    assert_eq!(seen.last(), Some(&ids));
}

#[test]
fn the_next_leader_does_not_repeat_an_append_that_trimmed() {
    for len in [0, 1, 2] {
        let mut world = World::new(3);
        world.append(0, KEY);
        world.append(0, KEY);
        let mut call = world.call(1, xadd(KEY, Some(max_len(len))));
        world.commit_without_caller();
        world.mark_down(0);
        world.run_rounds(30);
        let stream = world.nodes[1].stream(KEY.as_bytes(), world.now);
        let stream = stream.unwrap().unwrap();
        assert_eq!(stream.len() as u64, len);
        assert_eq!(stream.totals().last_id, added_id(&mut call));
        assert_eq!(stream.totals().entries_added, 3);
        assert_eq!(world.nodes[0].digest(), world.nodes[1].digest());
    }
}

#[test]
fn an_entry_that_survives_a_concurrent_del_is_still_a_stream() {
    let mut world = World::new(2);
    world.append(0, KEY);
    world.del(1, KEY);
    let survivor = world.append(0, KEY);
    world.settle_and_prune();
    assert_eq!(world.stream_ids(0, KEY), [survivor]);
    world.assert_converged();
}

#[test]
fn concurrent_removals_keep_the_last_id_and_the_expiry() {
    let mut world = World::new(3);
    let ids = [world.append(2, KEY), world.append(2, KEY)];
    let (key, now) = (KEY.as_bytes(), world.now);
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
    world.push(1, KEY, &["element"]);
    let id = world.append(0, KEY);
    assert_eq!(world.stream_ids(0, KEY), [id]);
    let stream = world.nodes[0].stream(KEY.as_bytes(), world.now);
    assert_eq!(stream.unwrap().unwrap().len(), 1);
}

#[test]
fn a_remote_leader_reports_wrong_types_by_name() {
    let mut world = World::new(2);
    world.append(0, KEY);
    for command in [pop(KEY), incr(KEY)] {
        let mut call = world.call(1, command);
        world.flush();
        let error = call.outcome().unwrap().unwrap_err();
        assert!(
            matches!(&error, Error::ForeignType { found, .. } if found == "stream"),
            "{error}"
        );
    }
    world.set(0, KEY, "text");
    let mut call = world.call(1, xadd(KEY, None));
    world.flush();
    let expected = Error::NotAStream {
        key: KEY.into(),
        found: Type::String,
    };
    assert_eq!(call.outcome(), Some(Err(expected)));
}
