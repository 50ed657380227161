//! A network in which the last node has limited inbound bandwidth, which its peers share evenly.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::protocol::tests::world::{ROUND_MS, World};

const STEP_MS: u64 = 20;

pub(in crate::protocol::tests) struct ThinNetwork {
    pub(in crate::protocol::tests) world: World,
    /// The node with the thin link.
    pub(in crate::protocol::tests) thin: usize,
    /// Bytes a second.
    pub(in crate::protocol::tests) bandwidth: usize,
    /// The nodes that write continuously, and the percentage of the bandwidth that they need together.
    pub(in crate::protocol::tests) writers: Vec<usize>,
    pub(in crate::protocol::tests) share: usize,
    pub(in crate::protocol::tests) received_bytes: usize,
    pub(in crate::protocol::tests) written_bytes: usize,
    queues: BTreeMap<usize, Queue>,
    steps: u64,
}

/// What a sender has passed to its link. It cannot be withdrawn or overtaken.
#[derive(Default)]
struct Queue {
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// How much of the first frame has been transmitted.
    sent: usize,
}

impl ThinNetwork {
    pub(in crate::protocol::tests) fn new(world: World, thin: usize, bandwidth: usize) -> Self {
        Self {
            world,
            thin,
            bandwidth,
            writers: vec![0],
            share: 0,
            received_bytes: 0,
            written_bytes: 0,
            queues: BTreeMap::new(),
            steps: 0,
        }
    }

    pub(in crate::protocol::tests) fn run_ms(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step());
    }

    /// Runs until the condition holds, and returns the milliseconds that this took.
    pub(in crate::protocol::tests) fn run_until(
        &mut self,
        limit_ms: u64,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> u64 {
        for elapsed_ms in (0..limit_ms).step_by(STEP_MS as usize) {
            if is_done(self) {
                return elapsed_ms;
            }
            self.step();
        }
        panic!("after {limit_ms} ms, {} ms stale", self.staleness_ms());
    }

    /// The age of the oldest writer's data, as a client of the thin node sees it.
    pub(in crate::protocol::tests) fn staleness_ms(&self) -> u64 {
        let written_at = |writer| self.world.get(self.thin, &format!("written-at:{writer}"));
        let times = self.writers.iter().map(written_at);
        let oldest = times.map(|at| at.map_or(0, |at| at.parse().unwrap())).min();
        self.world.now.0 - oldest.unwrap()
    }

    fn step(&mut self) {
        self.steps += 1;
        self.world.advance(STEP_MS);
        self.write();
        if (self.steps * STEP_MS).is_multiple_of(ROUND_MS) {
            (0..self.world.nodes.len()).for_each(|node| self.world.gossip(node));
        }
        while self.exchange_unlimited() {}
        self.transmit();
    }

    /// All writers overwrite the same keys, so each one's operations depend on the others'.
    fn write(&mut self) {
        if self.share == 0 {
            return;
        }
        let writer = self.writers[self.steps as usize % self.writers.len()];
        let bytes = self.bandwidth * STEP_MS as usize / 1000 * self.share / 100;
        let (key, now) = (format!("room:{}", self.steps % 7), self.world.now);
        // The remainder is for the keys, the time and the headers.
        self.world.set(writer, &key, &"x".repeat(bytes - 120));
        (self.world).set(writer, &format!("written-at:{writer}"), &now.0.to_string());
        self.written_bytes += bytes;
    }

    /// Delivers the frames for all other nodes. Returns whether there were any.
    fn exchange_unlimited(&mut self) -> bool {
        let (nodes, mut has_moved) = (self.world.nodes.len(), false);
        for (from, to) in (0..nodes * nodes).map(|pair| (pair / nodes, pair % nodes)) {
            while to != self.thin
                && self.world.is_linked(from, to)
                && let Some(frame) = self.poll(from, to, true)
            {
                self.deliver(from, to, &frame);
                has_moved = true;
            }
        }
        has_moved
    }

    fn transmit(&mut self) {
        let (world, thin) = (&self.world, self.thin);
        self.queues.retain(|from, _| world.is_linked(*from, thin));
        let senders = (0..world.nodes.len()).filter(|from| world.is_linked(*from, thin));
        let senders: Vec<usize> = senders.collect();
        let mut budget = self.bandwidth * STEP_MS as usize / 1000;
        loop {
            let busy: Vec<usize> = senders
                .iter()
                .copied()
                .filter(|it| self.fill(*it))
                .collect();
            if busy.is_empty() || budget < busy.len() {
                return;
            }
            let share = budget / busy.len();
            for from in busy {
                let queue = self.queues.get_mut(&from).unwrap();
                let bytes = share.min(queue.frames[0].len() - queue.sent);
                (queue.sent, budget) = (queue.sent + bytes, budget - bytes);
                self.received_bytes += bytes;
                if let Some(frame) = queue.frames.pop_front_if(|it| it.len() == queue.sent) {
                    (queue.bytes, queue.sent) = (queue.bytes - frame.len(), 0);
                    self.deliver(from, thin, &frame);
                }
            }
        }
    }

    /// Queues up to four seconds of frames, as 4 MiB are at 8 Mbit/s. Returns whether any wait.
    fn fill(&mut self, from: usize) -> bool {
        let mut queue = self.queues.remove(&from).unwrap_or_default();
        while queue.bytes < 4 * self.bandwidth
            && let Some(frame) = self.poll(from, self.thin, queue.frames.is_empty())
        {
            queue.bytes += frame.len();
            queue.frames.push_back(frame);
        }
        let is_busy = !queue.frames.is_empty();
        self.queues.insert(from, queue);
        is_busy
    }

    fn poll(&mut self, from: usize, to: usize, with_bulk: bool) -> Option<Bytes> {
        let receiver = self.world.origin(to);
        let node = &mut self.world.nodes[from];
        (node.poll_stream(receiver)).or_else(|| with_bulk.then(|| node.poll_bulk(receiver))?)
    }

    fn deliver(&mut self, from: usize, to: usize, frame: &Bytes) {
        let (sender, now) = (self.world.origin(from), self.world.now);
        self.world.nodes[to]
            .handle_frame(sender, frame, now)
            .unwrap();
        while self.world.nodes[to].work(now) {}
    }
}
