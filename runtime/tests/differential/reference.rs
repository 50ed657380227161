//! The reference side: a real Redis on a plain connection.
//!
//! Time is advanced by shifting all expiry times. The real time that a sequence takes adds to that,
//! but is normally far below the half second that would change a reply. If the machine stalls for
//! longer, the sequence is rerun.

#![allow(clippy::disallowed_methods)] // real elapsed time matters here

use std::cell::RefCell;
use std::io::{BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use redis::{Parser, Value};

use crate::redis_server::Server;
use crate::reply::NormalisedReply;
use crate::sequence::Step;

/// The longest that a sequence may take without changing a reported TTL.
const MAX_RUN_TIME: Duration = Duration::from_millis(400);

/// A script that shortens every TTL.
const ADVANCE_TIME_SCRIPT: &str = "for _, key in ipairs(redis.call('KEYS', '*')) do
    local left = redis.call('PTTL', key)
    if left >= 0 then redis.call('PEXPIRE', key, left - ARGV[1]) end
end";

pub(crate) struct Redis {
    connection: Connection,
    server: Server,
}

/// A plain connection.
pub(crate) struct Connection {
    reader: RefCell<BufReader<TcpStream>>,
}

impl Connection {
    /// Pipelines the commands and returns their replies.
    pub(crate) fn pipeline(&self, commands: &[Vec<Vec<u8>>]) -> Vec<Value> {
        let packed = commands.iter().flat_map(|parts| {
            let (name, args) = parts.split_first().expect("a command has a name");
            let mut command = redis::Cmd::new();
            command.arg(name).arg(args);
            command.get_packed_command()
        });
        let packed: Vec<u8> = packed.collect();
        let (mut reader, mut parser) = (self.reader.borrow_mut(), Parser::new());
        reader.get_mut().write_all(&packed).unwrap();
        commands
            .iter()
            .map(|_| parser.parse_value(&mut *reader).unwrap())
            .collect()
    }
}

impl Redis {
    pub(crate) fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        // How often Redis checks blocked pops for timeouts.
        let server = runtime.block_on(Server::start_with(&["--hz", "500"]));
        Self {
            connection: connect(server.port),
            server,
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.server.port
    }

    /// Opens a new connection.
    pub(crate) fn connect(&self) -> Connection {
        connect(self.port())
    }

    /// Runs the steps on an empty database and returns the reply to each.
    pub(crate) fn execute<'a>(
        &self,
        steps: impl IntoIterator<Item = &'a Step>,
    ) -> Vec<NormalisedReply> {
        let steps: Vec<&Step> = steps.into_iter().collect();
        let flush = vec![b"FLUSHDB".to_vec()];
        let commands: Vec<Vec<Vec<u8>>> = std::iter::once(flush)
            .chain(steps.iter().copied().map(redis_args))
            .collect();
        loop {
            let start = Instant::now();
            let replies = self.connection.pipeline(&commands);
            if start.elapsed() < MAX_RUN_TIME {
                let replies = replies.into_iter().skip(1);
                return steps
                    .into_iter()
                    .zip(replies)
                    .map(|(step, reply)| NormalisedReply::from_redis(step, reply))
                    .collect();
            }
        }
    }
}

fn connect(port: u16) -> Connection {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    stream.set_nodelay(true).unwrap();
    Connection {
        reader: RefCell::new(BufReader::new(stream)),
    }
}

fn redis_args(step: &Step) -> Vec<Vec<u8>> {
    match step {
        Step::Command(args) => args.iter().map(|word| word.to_vec()).collect(),
        Step::AdvanceTime { seconds } => [
            "EVAL",
            ADVANCE_TIME_SCRIPT,
            "0",
            &(seconds * 1_000).to_string(),
        ]
        .map(|word| word.as_bytes().to_vec())
        .to_vec(),
    }
}
