//! Port allocation for tests that run concurrently, in any number of processes.
//!
//! A process claims a block of ports by listening on the block's first port until it exits. It
//! returns each of the others at most once, so a port stays reserved while its node restarts.
//! `runtime/node/test/harness/ports.mjs` claims the same blocks, and its constants must match these.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The blocks are below the ephemeral range, from which the system serves connections and listeners
/// on port 0. They span fewer than 10,000 ports, because Redis Cluster also binds its port + 10,000.
const FIRST_PORT: u16 = 10_000;
const PORTS_PER_BLOCK: u16 = 32;
const BLOCKS: u16 = 312;

/// A port of 127.0.0.1 that no other test receives while this process runs.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` consecutive free ports.
pub fn free_ports(count: u16) -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    assert!(count < PORTS_PER_BLOCK, "{count} ports exceed a block");
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if unused.len() < usize::from(count) {
            *unused = claim_block();
        }
        let first = unused.start;
        unused.start += count;
        // An unrelated program may listen here. Probe by connecting, not by binding: a process that
        // another test spawned at that moment would inherit the socket and hold the port.
        if (first..unused.start)
            .all(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err())
        {
            return first;
        }
    }
}

fn claim_block() -> Range<u16> {
    // Starting at different blocks makes it rare to reuse the ports of a process that just exited.
    let offset = (std::process::id() % u32::from(BLOCKS)) as u16;
    for block in (offset..BLOCKS).chain(0..offset) {
        let port = FIRST_PORT + block * PORTS_PER_BLOCK;
        if let Ok(guard) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            std::mem::forget(guard);
            return port + 1..port + PORTS_PER_BLOCK;
        }
    }
    panic!("all {BLOCKS} blocks of ports are claimed");
}
