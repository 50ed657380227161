//! A network whose latency is longer than a gossip round.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::protocol::tests::world::{ROUND_MS, World};

pub(in crate::protocol::tests) struct SlowNetwork {
    pub(in crate::protocol::tests) world: World,
    /// The one-way latency, in gossip rounds.
    delay_rounds: usize,
    round: usize,
    /// Frames in flight: arrival round, sender, receiver and bytes.
    in_flight: VecDeque<(usize, usize, usize, Bytes)>,
}

impl SlowNetwork {
    pub(in crate::protocol::tests) fn new(world: World, delay_rounds: usize) -> Self {
        Self {
            world,
            delay_rounds,
            round: 0,
            in_flight: VecDeque::new(),
        }
    }

    /// Runs gossip rounds on all nodes. A frame is lost if its link is cut when it is due.
    pub(in crate::protocol::tests) fn run_rounds(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.round += 1;
            self.world.advance(ROUND_MS);
            while let Some((_, from, to, frame)) =
                self.in_flight.pop_front_if(|(due, ..)| *due <= self.round)
            {
                if self.world.is_linked(from, to) {
                    let (sender, now) = (self.world.origin(from), self.world.now);
                    self.world.nodes[to]
                        .handle_frame(sender, &frame, now)
                        .unwrap();
                    self.world.nodes[to].drive_atomic(now);
                }
            }
            for from in 0..self.world.nodes.len() {
                self.world.gossip(from);
                self.send(from);
            }
        }
    }

    fn send(&mut self, from: usize) {
        let now = self.world.now;
        self.world.nodes[from].drive_atomic(now);
        for to in (0..self.world.nodes.len()).filter(|to| *to != from) {
            let receiver = self.world.origin(to);
            let node = &mut self.world.nodes[from];
            let frames = std::iter::from_fn(|| {
                node.poll_stream(receiver)
                    .or_else(|| node.poll_bulk(receiver))
            });
            self.in_flight
                .extend(frames.map(|frame| (self.round + self.delay_rounds, from, to, frame)));
        }
    }
}
