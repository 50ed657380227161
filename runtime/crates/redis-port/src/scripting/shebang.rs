//! The optional first line of a script, `#!lua flags=...`.

use crate::protocol::error::{RespResult, excerpt};

/// What a script declares about its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Declared {
    /// It has no shebang.
    Nothing,
    Writes,
    /// It writes, also at the memory limit.
    AllowsOom,
    NoWrites,
}

/// Splits a script into its declaration and its Lua code. The code keeps its line numbers.
pub(super) fn split(body: &[u8]) -> RespResult<(Declared, &[u8])> {
    if !body.starts_with(b"#!") {
        return Ok((Declared::Nothing, body));
    }
    let end = body.iter().position(|byte| *byte == b'\n');
    let (line, code) = body.split_at(end.ok_or("ERR Invalid script shebang")?);
    let mut words = line
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    let engine = words.next().unwrap_or_default();
    if engine != b"#!lua" {
        let engine = excerpt(engine);
        return Err(format!("ERR Unexpected engine in script shebang: {engine}").into());
    }
    let mut declared = Declared::Writes;
    for option in words {
        let flags = option
            .strip_prefix(b"flags=")
            .ok_or_else(|| format!("ERR Unknown lua shebang option: {}", excerpt(option)))?;
        for flag in flags.split(|byte| *byte == b',') {
            match flag {
                b"no-writes" => declared = Declared::NoWrites,
                b"allow-oom" if declared == Declared::Writes => declared = Declared::AllowsOom,
                b"" | b"allow-oom" | b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                _ => {
                    let flag = excerpt(flag);
                    return Err(format!("ERR Unexpected flag in script shebang: {flag}").into());
                }
            }
        }
    }
    Ok((declared, code))
}
