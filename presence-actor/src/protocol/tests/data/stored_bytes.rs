//! The exact operations that commands write for values without an operation of their own.
//! Existing data files depend on these bytes.

use headcount_cluster::{Origin, WallMs};

use crate::format::atomic::{AtomicCommand, Edit, NewEntry, NewEntryId};
use crate::format::dot::Owner;
use crate::format::encoding::stream::StreamEntry;
use crate::protocol::Replica;
use crate::protocol::tests::world::World;
use crate::replica::sessions::client_writes::ClientSlot;
use crate::types::message_id::StreamId;

/// The operations that `write` adds to a node's log, in hexadecimal. The node's own origin appears
/// as `<me>`.
fn written_by(write: impl FnOnce(&mut Replica, WallMs)) -> Vec<String> {
    let hex = |bytes: &[u8]| format!("{bytes:02x?}").replace(['[', ',', ' ', ']'], "");
    let mut world = World::new(2);
    let me = hex(&headcount_cluster::primitives::codec::encode(&world.origin(0))[1..]);
    let replica = &mut world.nodes[0].replica;
    let first = replica.last_seq() + 1;
    write(replica, world.now);
    let log = &replica.origins.get(replica.me).log;
    let ops = (first..=replica.last_seq()).map(|seq| log.run(seq, seq, usize::MAX).unwrap());
    ops.map(|op| hex(op.bytes).replace(&me, "<me>")).collect()
}

fn edit(replica: &mut Replica, edit: Edit, now: WallMs) {
    let key = b"k"[..].into();
    let command = AtomicCommand::Edit { key, edit };
    replica.execute_atomic(&command, None, now).unwrap();
}

#[test]
fn a_transaction_is_enclosed_by_empty_set_removals() {
    let ops = written_by(|replica, now| {
        replica.begin_transaction();
        replica.sadd(Owner::SHARED, b"k", &[b"m"], now).unwrap();
        replica.commit_transaction();
    });
    assert_eq!([&ops[0], &ops[2]], ["0000030128000000", "0000030129000000"]);
}

#[test]
fn a_fence_is_an_empty_set_removal_with_dependencies() {
    let ops = written_by(|replica, _| replica.write_fence(vec![(Origin(7), 9)]));
    assert_eq!(ops, ["000003000001070900"]);
}

#[test]
fn an_expiry_is_a_del_with_timestamp_zero() {
    let ops = written_by(|replica, now| replica.remove_expired(b"k", now));
    assert_eq!(ops, ["000001016b0000"]);
}

#[test]
fn an_owner_restriction_is_a_contribution_without_steps() {
    let ops = written_by(|replica, now| {
        let member = ClientSlot::Member(b"m");
        replica.sadd(Owner::NODE, b"k", &[b"m"], now).unwrap();
        assert_eq!(
            replica.remove_owned(Owner::NODE, b"k", member, now),
            Ok(true)
        );
    });
    assert_eq!(
        ops[1..],
        ["fd0100104a0f0000000003016b01016d000100<me>01000000"]
    );
}

#[test]
fn a_stream_is_a_list_at_reserved_positions() {
    let ops = written_by(|replica, now| {
        let ids = [5, 1 << 44].map(|ms| StreamId { ms, sequence: 2 });
        for id in ids {
            let entry = NewEntry {
                id: NewEntryId::Exact(id),
                fields: StreamEntry::encode_fields(&[b"f", b"v"]),
                creates_stream: true,
                trim: None,
            };
            edit(replica, Edit::AppendEntry(Box::new(entry)), now);
        }
        assert_eq!(replica.delete_entries(b"k", &ids[..1], now), Ok(1));
    });
    let expected = [
        // An entry below the positions of lists, and one above them.
        "fd0000104a0f000000000a016bfdf9fff5ffffffff3f01130100000000000000010000000166000000017600",
        "fd0100104a0f000000000a016bfd040000000000002001130100000000000000020000000166000000017600",
        // The marker, and the removal of the first entry.
        "fd0200104a0f000000000a016bfdfdffffffffffff3f0119\
         0110000000000000020000000000050002000000000000000200",
        "fd0300104a0f000000000b016bfdf9fff5ffffffff3ffd0000104a0f000000<me>01000000",
    ];
    assert_eq!(ops, expected);
}

#[test]
fn a_history_is_a_list_at_the_positions_of_its_ids() {
    let ops = written_by(|replica, now| {
        for max_age_ms in [None, Some(9)] {
            let append = Edit::AppendMessage {
                payload: b"hi"[..].into(),
                max_len: 10,
                max_age_ms,
            };
            edit(replica, append, now);
        }
        edit(replica, Edit::ClearHistory, now);
    });
    let expected = [
        // A message without an age limit, one with a limit, and the key's deadline.
        "fd0000104a0f000000000a016bfd000020941e000000011a\
         0000000f4a1000000000000000000000ffffffffffffffff686900",
        "fd0100104a0f000000000a016bfd020020941e000000011a\
         0000000f4a1000010000000f4a10000000000000000f4a19686900",
        "fd0200104a0f0000000007016b01fcd97118000000",
        // The removal of the key, the element that marks it as cleared, and the new deadline.
        "fd0300104a0f0000000001016b0000",
        "fd0400104a0f000000000a016bfd040020941e0000000118\
         0000000f4a1000020000000f4a100001000000000000000000",
        "fd0500104a0f0000000007016b01fcd07118000000",
    ];
    assert_eq!(ops, expected);
}
