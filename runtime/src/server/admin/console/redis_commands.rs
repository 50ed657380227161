//! Runs the commands that the console does not implement itself through the command table of the
//! Redis port, and formats their replies.

use bytes::Bytes;

use super::reply;
use crate::server::resp::console;
use crate::{Error, Node};

/// Executes a command of the table and formats its reply. Returns `None` if the node has no table.
pub(super) async fn execute(node: &Node, argv: Vec<Bytes>) -> Option<Result<String, Error>> {
    let is_info = argv
        .first()
        .is_some_and(|name| name.eq_ignore_ascii_case(b"info"));
    Some(console::execute(node, argv).await?.map(|encoded| {
        let text = format(&mut &encoded[..], is_info);
        text.unwrap_or_else(|| {
            reply::error("ERR the command was executed, but its reply cannot be shown")
        })
    }))
}

/// Formats the RESP2 reply at the front of `input`. With `is_raw`, strings are printed unquoted, as
/// `redis-cli` does for `INFO`.
fn format(input: &mut &[u8], is_raw: bool) -> Option<String> {
    let (line, rest) = input.split_at(input.windows(2).position(|pair| pair == b"\r\n")?);
    *input = &rest[2..];
    let (kind, line) = line.split_first()?;
    let line = String::from_utf8_lossy(line);
    Some(match kind {
        b'+' => format!("{line}\n"),
        b'-' => reply::error(&line),
        b':' => reply::integer(line.parse().ok()?),
        b'$' | b'*' if line == "-1" => reply::render(&crate::Reply::Nil),
        b'$' => {
            let (value, rest) = input.split_at_checked(line.parse().ok()?)?;
            *input = rest.strip_prefix(b"\r\n")?;
            if is_raw && !value.is_empty() {
                String::from_utf8_lossy(value).replace("\r\n", "\n")
            } else {
                reply::bulk(value)
            }
        }
        b'*' => {
            let items: Option<Vec<String>> = (0..line.parse::<usize>().ok()?)
                .map(|_| format(input, is_raw))
                .collect();
            reply::list(items?.into_iter())
        }
        _ => return None,
    })
}
