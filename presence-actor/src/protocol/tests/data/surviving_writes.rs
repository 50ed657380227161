//! A write that survives a concurrent deletion of its key keeps the expiry that it saw.

use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::protocol::tests::world::World;
use crate::replica::Replica;
use crate::types::limits::Limits;

const KEY: &[u8] = b"key";
const TTL_SECONDS: i64 = 60;
const WRITER: usize = 2;

type Write = fn(&mut Replica, WallMs);

const INCR: Write = |it, now| _ = it.incrby(Owner::SHARED, KEY, 1, now).unwrap();
const HINCRBY: Write = |it, now| _ = it.hincrby(Owner::SHARED, KEY, b"f", 1, now).unwrap();
const HSET: Write = |it, now| _ = it.hset(Owner::SHARED, KEY, &[b"f", b"v"], now).unwrap();
const SADD: Write = |it, now| _ = it.sadd(Owner::SHARED, KEY, &[b"m"], now).unwrap();
const SET: Write = |it, now| it.set(Owner::SHARED, KEY, b"1", None, now).unwrap();
const DEL: Write = |it, now| _ = it.del(&[KEY], now).unwrap();
const SREM: Write = |it, now| _ = it.srem(KEY, &[b"m"], now).unwrap();
const EXPIRE: Write = |it, now| _ = it.expire(KEY, TTL_SECONDS, now).unwrap();
const EXPIRE_LATER: Write = |it, now| _ = it.expire(KEY, 2 * TTL_SECONDS, now).unwrap();

fn write(world: &mut World, node: usize, writes: &[Write]) {
    for write in writes {
        write(&mut world.nodes[node].replica, world.now);
    }
}

/// Creates the key with an expiry, and runs the others concurrently. Returns the key's final lifetime,
/// in seconds from its creation, which must be the same with and without a partition and a snapshot.
fn lifetime(create: Write, deleter: &[Write], writer: &[Write]) -> Option<i64> {
    let default = Limits::default().oplog_bytes;
    let [first, others @ ..] = [(false, default), (true, default), (true, 0)].map(|case| {
        let (is_cut_off, oplog_bytes) = case;
        let limits = Limits {
            oplog_bytes,
            ..Limits::default()
        };
        let mut world = World::with_limits(3, &limits);
        let created_at = world.now;
        write(&mut world, 0, &[create, EXPIRE]);
        world.flush();
        if is_cut_off {
            world.mark_down(WRITER);
        }
        write(&mut world, 1, deleter);
        write(&mut world, WRITER, writer);
        world.run_rounds(3);
        (0..WRITER).for_each(|node| world.introduce(node, WRITER));
        world.settle();
        world.assert_converged();
        world.check_invariants();
        let deadline = world.nodes[0].expires_at(KEY, world.now);
        (deadline.expect("the write survives")).map(|at| at.since_ms(created_at) as i64 / 1000)
    });
    assert_eq!(others, [first; 2]);
    first
}

#[test]
fn a_surviving_write_of_any_type_keeps_the_deadline() {
    for write in [INCR, HINCRBY, HSET, SADD] {
        assert_eq!(lifetime(write, &[DEL], &[write]), Some(TTL_SECONDS));
    }
    assert_eq!(lifetime(SADD, &[SREM], &[SADD]), Some(TTL_SECONDS));
}

#[test]
fn a_limiter_expires_whatever_the_deleting_node_counts_afterwards() {
    assert_eq!(lifetime(INCR, &[DEL, INCR], &[INCR]), Some(TTL_SECONDS));
    let renewed = lifetime(INCR, &[DEL, INCR, EXPIRE_LATER], &[INCR]);
    assert_eq!(renewed, Some(2 * TTL_SECONDS));
}

#[test]
fn a_key_that_is_created_anew_without_an_expiry_gets_none() {
    assert_eq!(lifetime(SADD, &[DEL, SADD], &[SADD]), None);
    assert_eq!(lifetime(HSET, &[DEL, HSET], &[HSET]), None);
    assert_eq!(lifetime(INCR, &[DEL, SET], &[INCR]), None);
    assert_eq!(lifetime(INCR, &[DEL], &[SET]), None);
}

#[test]
fn a_write_whose_deadline_has_passed_before_the_deletion_arrives_is_removed() {
    let mut world = World::new(3);
    write(&mut world, 0, &[INCR, EXPIRE]);
    world.flush();
    world.mark_down(WRITER);
    write(&mut world, 1, &[DEL]);
    write(&mut world, WRITER, &[INCR]);
    world.run_rounds(5 * TTL_SECONDS as usize + 5);
    (0..WRITER).for_each(|node| world.introduce(node, WRITER));
    world.settle();
    world.assert_converged();
    assert_eq!(world.nodes[0].get(KEY, world.now), Ok(None));
}
