//! The functions of the library `string` whose C versions can run past the deadline.

use std::ops::Range;

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::super::limits::{self, Meter, check_size};
use super::Library;
use super::pattern::{Capture, Matcher};

/// The characters that make a pattern more than a plain string.
const SPECIALS: &[u8] = b"^$*+?.([%-";

pub(super) fn library(lua: &Lua) -> Result<Table> {
    Ok(Library::new(lua)?
        .function("find", find)?
        .function("match", first_match)?
        .function("rep", repeat)?
        .table)
}

fn find(
    lua: &Lua,
    (text, pattern, init, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let from = start_offset(init, text.len());
    let mut matcher = Matcher::new(&text, &pattern, true);
    let found = if is_plain || !pattern.iter().any(|byte| SPECIALS.contains(byte)) {
        find_plain(&text, &pattern, from)?
    } else {
        matcher.find(from)?
    };
    let Some(found) = found else {
        return lua.pack_multi(Value::Nil);
    };
    let captures = captures(lua, &text, &matcher.captures)?;
    lua.pack_multi((found.start + 1, found.end, captures))
}

fn find_plain(text: &[u8], needle: &[u8], from: usize) -> Result<Option<Range<usize>>> {
    let Some(first) = needle.first() else {
        return Ok(Some(from..from));
    };
    let mut meter = Meter::default();
    for (offset, window) in text[from..].windows(needle.len()).enumerate() {
        let is_candidate = window[0] == *first;
        meter.charge(if is_candidate { needle.len() } else { 1 })?;
        if is_candidate && window == needle {
            return Ok(Some(from + offset..from + offset + needle.len()));
        }
    }
    Ok(None)
}

fn first_match(
    lua: &Lua,
    (text, pattern, init): (LuaString, LuaString, Option<f64>),
) -> Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let mut matcher = Matcher::new(&text, &pattern, true);
    match matcher.find(start_offset(init, text.len()))? {
        Some(found) => captures_or_match(lua, &text, &matcher, found),
        None => lua.pack_multi(Value::Nil),
    }
}

/// One step of `gmatch` or `gsub`: the offsets of the next match, and its captures.
pub(super) fn scan(
    lua: &Lua,
    (text, pattern, from, allows_anchor): (LuaString, LuaString, usize, bool),
) -> Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let mut matcher = Matcher::new(&text, &pattern, allows_anchor);
    let Some(found) = matcher.find(from)? else {
        return Ok(MultiValue::new());
    };
    let captures = captures_or_match(lua, &text, &matcher, found.clone())?;
    lua.pack_multi((found.start, found.end, captures))
}

/// `gsub` with a string as the replacement.
pub(super) fn substitute(
    lua: &Lua,
    (text, pattern, template, limit): (LuaString, LuaString, LuaString, f64),
) -> Result<(LuaString, usize)> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let template = template.as_bytes();
    let mut matcher = Matcher::new(&text, &pattern, true);
    let limit = (limit as usize).min(if matcher.is_anchored() { 1 } else { usize::MAX });
    let mut meter = Meter::default();
    let mut out = Vec::new();
    let mut count = 0;
    let mut copied = 0;
    let mut from = 0;
    while count < limit
        && let Some(found) = matcher.find(from)?
    {
        meter.charge(template.len())?;
        out.extend_from_slice(&text[copied..found.start]);
        expand(&mut out, &template, &text, &matcher.captures, &found)?;
        count += 1;
        copied = found.end;
        from = found.end + usize::from(found.is_empty());
    }
    out.extend_from_slice(&text[copied..]);
    Ok((lua.create_string(out)?, count))
}

/// Appends a replacement, in which `%0` is the match and `%1` to `%9` are its captures.
fn expand(
    out: &mut Vec<u8>,
    template: &[u8],
    text: &[u8],
    captures: &[Capture],
    found: &Range<usize>,
) -> Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
            None => out.push(byte),
            Some(b'0') => out.extend_from_slice(&text[found.clone()]),
            Some(b'1') if captures.is_empty() => out.extend_from_slice(&text[found.clone()]),
            Some(digit @ b'1'..=b'9') => match captures.get(usize::from(digit - b'1')) {
                Some(Capture::Closed(start, end)) => out.extend_from_slice(&text[*start..*end]),
                Some(Capture::Position(at)) => out.extend((at + 1).to_string().bytes()),
                Some(Capture::Open(_)) => return Err(Error::runtime("unfinished capture")),
                None => return Err(Error::runtime("invalid capture index")),
            },
            Some(escaped) => out.push(escaped),
        }
        check_size(out.len())?;
    }
    Ok(())
}

fn repeat(lua: &Lua, (text, count): (LuaString, f64)) -> Result<LuaString> {
    let text = text.as_bytes();
    check_size(text.len().saturating_mul(count as usize))?;
    let repeated = lua.create_string(text.repeat(if text.is_empty() { 0 } else { count as usize }));
    // This is the quickest way to a large heap, which needs a shorter hook interval.
    limits::poll(lua)?;
    repeated
}

/// Converts a position, which counts from 1 or from the end, to an offset within the text.
fn start_offset(init: Option<f64>, len: usize) -> usize {
    let position = init.map_or(1, |init| init as i64);
    let offset = if position < 0 {
        position + len as i64
    } else {
        position - 1
    };
    offset.clamp(0, len as i64) as usize
}

fn captures_or_match(
    lua: &Lua,
    text: &[u8],
    matcher: &Matcher<'_>,
    found: Range<usize>,
) -> Result<MultiValue> {
    if matcher.captures.is_empty() {
        return captures(lua, text, &[Capture::Closed(found.start, found.end)]);
    }
    captures(lua, text, &matcher.captures)
}

fn captures(lua: &Lua, text: &[u8], all: &[Capture]) -> Result<MultiValue> {
    let to_value = |capture: &Capture| match *capture {
        Capture::Position(at) => lua.pack(at + 1),
        Capture::Closed(start, end) => lua.create_string(&text[start..end]).map(Value::String),
        Capture::Open(_) => Err(Error::runtime("unfinished capture")),
    };
    all.iter().map(to_value).collect()
}
