//! Runs the commands that the console does not implement itself through the command table of the
//! Redis port, and formats their replies.

use bytes::Bytes;
use headcount_resp::execution::console::{self, Kind};

use super::reply;
use crate::{Error, Node};

/// Executes a command of the table and formats its reply. Returns `None` if the node has no table.
pub(super) async fn execute(node: &Node, argv: Vec<Bytes>) -> Option<Result<String, Error>> {
    let result = console::execute(&node.resp, argv).await?;
    Some(result.map(|reply| format(&mut reply.values())))
}

/// Formats the next value, with its items.
fn format<'a>(values: &mut impl Iterator<Item = (Kind, &'a [u8])>) -> String {
    let (kind, bytes) = values.next().unwrap_or((Kind::Null, b""));
    let text = || String::from_utf8_lossy(bytes);
    match kind {
        Kind::SimpleString => format!("{}\n", text()),
        Kind::Error => reply::error(&text()),
        Kind::Integer(number) => reply::integer(number),
        Kind::Null => reply::render(&crate::Reply::Nil),
        // `redis-cli` prints `INFO` without quotes.
        Kind::VerbatimString if !bytes.is_empty() => text().replace("\r\n", "\n"),
        Kind::BulkString | Kind::VerbatimString | Kind::Double => reply::bulk(bytes),
        Kind::Array(len) | Kind::Set(len) | Kind::Push(len) => {
            reply::list((0..len).map(|_| format(values)))
        }
        Kind::Map(len) => reply::list((0..2 * len).map(|_| format(values))),
    }
}
