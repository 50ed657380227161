//! The bandwidth of a machine, as its sockets experience it.

use std::time::Duration;

use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::{Simulation, World, with_state};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const BYTES_PER_SECOND: usize = 100_000;
const WINDOW_BYTES: usize = 256 << 10;

/// The bytes that each client has written, and that the server has read from each connection.
#[derive(Default, Clone, Copy)]
struct Totals {
    written: [usize; 2],
    read: [usize; 2],
}

/// Two clients upload to one server as fast as they can.
fn uploads() -> Simulation {
    Simulation::new(1)
        .nodes(2)
        .node(async |_| {
            let listener = TcpListener::bind("0.0.0.0:4000").await?;
            for index in 0..2 {
                let (mut stream, _) = listener.accept().await?;
                tokio::spawn(async move {
                    while let Ok(count @ 1..) = stream.read(&mut [0; 4_096]).await {
                        with_state(|totals: &mut Totals| totals.read[index] += count);
                    }
                });
            }
            Ok(())
        })
        .clients(2, async |client| {
            let mut stream = TcpStream::connect("n0:4000").await?;
            loop {
                let count = stream.write(&[0; 4_096]).await?;
                with_state(|totals: &mut Totals| totals.written[client.index()] += count);
            }
        })
        .bandwidth("n0", BYTES_PER_SECOND as u64)
}

fn totals_after(world: &mut World, seconds: u64) -> Totals {
    world.run_for(Duration::from_secs(seconds));
    with_state(|totals: &mut Totals| *totals)
}

#[test]
fn uploads_share_the_bandwidth_block_their_senders_and_do_not_disturb_the_cluster() {
    uploads().run_twice(|world| {
        world.start_all();
        world.heal();
        let Totals { written, read } = totals_after(world, 10);
        let half = 5 * BYTES_PER_SECOND;
        for (written, read) in written.into_iter().zip(read) {
            assert!((half * 9 / 10..=half).contains(&read), "{read}");
            assert!(written <= half + WINDOW_BYTES, "{written}");
        }
        assert!(world.is_connected("n0", "n1"));
        assert!(world.settle() < Duration::from_millis(200));
        assert_eq!(world.node("n1").stats().cluster.links_lost, 0);
    });
}

#[test]
fn a_blocked_connection_leaves_its_share_to_the_others_and_does_not_burst_afterwards() {
    uploads().run(|world| {
        world.start_all();
        let sum = |totals: Totals| totals.read.iter().sum::<usize>();
        let mut before = sum(totals_after(world, 1));
        world.partition(&["c0"], &["n0"]);
        for _ in 0..2 {
            let after = sum(totals_after(world, 2));
            let per_second = (after - before) / 2;
            let expected = BYTES_PER_SECOND * 9 / 10..=BYTES_PER_SECOND;
            assert!(expected.contains(&per_second), "{per_second}");
            before = after;
            world.heal();
        }
    });
}

#[test]
#[should_panic(expected = "`bandwidth` names \"n3\", but the machines are")]
fn the_bandwidth_of_an_unknown_machine_is_refused() {
    Simulation::new(1).bandwidth("n3", 1_000).run(|_| {});
}
