//! Argument parsing for stream commands: ids, ranges of ids, and trimming options.

use std::ops::RangeInclusive;

use crate::commands::arguments::Lowercase;
use crate::execution::context::Args;
use crate::protocol::error::{ErrorReply, RespResult};
use crate::store::{NewEntryId, StreamId, StreamTrim, TrimThreshold, parse_integer};

const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";

/// The most entries that trimming with `~` and without `LIMIT` removes, as in Redis.
const DEFAULT_TRIM_LIMIT: u64 = 10_000;

/// Parses `ms-sequence`, or `ms` for the first id of a millisecond.
pub(in crate::commands) fn parse_id(arg: &[u8]) -> RespResult<StreamId> {
    parse_id_or(arg, 0)
}

fn parse_id_or(arg: &[u8], default_sequence: u64) -> RespResult<StreamId> {
    let mut parts = arg.splitn(2, |byte| *byte == b'-').map(parse_id_part);
    Ok(StreamId {
        ms: parts.next().ok_or(INVALID_ID)??,
        sequence: parts.next().unwrap_or(Ok(default_sequence))?,
    })
}

fn parse_id_part(part: &[u8]) -> RespResult<u64> {
    let text = std::str::from_utf8(part).ok();
    Ok(text.and_then(|it| it.parse().ok()).ok_or(INVALID_ID)?)
}

/// Parses the id argument of `XADD`.
pub(super) fn parse_new_id(arg: &[u8]) -> RespResult<NewEntryId> {
    if arg == b"*" {
        return Ok(NewEntryId::Generated);
    }
    if let Some(ms) = arg.strip_suffix(b"-*") {
        let ms = parse_id_part(ms)?;
        check_storable(StreamId { ms, sequence: 0 })?;
        return Ok(NewEntryId::NextIn { ms });
    }
    let id = parse_id(arg)?;
    check_storable(id)?;
    Ok(NewEntryId::Exact(id))
}

fn check_storable(id: StreamId) -> RespResult {
    if id.is_storable() {
        return Ok(());
    }
    let StreamId { ms, sequence } = StreamId::MAX_STORABLE;
    Err(ErrorReply::limit(format!(
        "ERR The ID specified in XADD is out of range: headcount stores IDs with up to {ms} \
         milliseconds and a sequence number of up to {sequence}. Use a smaller ID, or *"
    )))
}

/// Parses the bounds of `XRANGE`: `-`, `+`, an id, or `(` and an id to exclude it.
pub(super) fn parse_range(start: &[u8], end: &[u8]) -> RespResult<RangeInclusive<StreamId>> {
    let start = parse_bound(start, 0, StreamId::next)?;
    let start = start.ok_or("ERR invalid start ID for the interval")?;
    let end = parse_bound(end, u64::MAX, StreamId::previous)?;
    Ok(start..=end.ok_or("ERR invalid end ID for the interval")?)
}

fn parse_bound(
    arg: &[u8],
    default_sequence: u64,
    exclude: fn(StreamId) -> Option<StreamId>,
) -> RespResult<Option<StreamId>> {
    match arg {
        b"-" => Ok(Some(StreamId::MIN)),
        b"+" => Ok(Some(StreamId::MAX)),
        [b'(', id @ ..] => parse_id_or(id, default_sequence).map(exclude),
        id => parse_id_or(id, default_sequence).map(Some),
    }
}

/// The trimming options of `XADD` and `XTRIM`.
#[derive(Default)]
pub(in crate::commands) struct TrimOptions {
    threshold: Option<TrimThreshold>,
    is_approximate: bool,
    limit: Option<u64>,
}

impl TrimOptions {
    /// Consumes the first arguments if they are a trimming option. Returns whether they were.
    pub(in crate::commands) fn take(&mut self, args: &mut Args<'_>) -> RespResult<bool> {
        let [option, value, rest @ ..] = *args else {
            return Ok(false);
        };
        let option = Lowercase::new(option);
        match option.as_str() {
            "limit" => {
                self.limit = Some(parse_count(value, "ERR The LIMIT argument must be >= 0.")?);
                *args = rest;
            }
            "maxlen" | "minid" if self.threshold.is_some() => {
                return Err(
                    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
                        .into(),
                );
            }
            strategy @ ("maxlen" | "minid") => {
                let (threshold, rest) = match (*value, rest) {
                    (b"~" | b"=", [threshold, rest @ ..]) => (threshold, rest),
                    _ => (value, rest),
                };
                self.is_approximate = *value == b"~";
                self.threshold = Some(if strategy == "minid" {
                    TrimThreshold::MinId(parse_id(threshold)?)
                } else {
                    let message = "ERR The MAXLEN argument must be >= 0.";
                    TrimThreshold::MaxLen(parse_count(threshold, message)?)
                });
                *args = rest;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Checks the combination of options. Returns `None` if there were none.
    pub(in crate::commands) fn finish(self) -> RespResult<Option<StreamTrim>> {
        let limit = match (self.limit, self.is_approximate) {
            (None, false) | (Some(0), true) => u64::MAX,
            (None, true) => DEFAULT_TRIM_LIMIT,
            (Some(limit), true) => limit,
            (Some(1..), false) if self.threshold.is_none() => {
                return Err(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
                        .into(),
                );
            }
            (Some(_), false) => {
                return Err(
                    "ERR syntax error, LIMIT cannot be used without the special ~ option".into(),
                );
            }
        };
        let trim = |threshold| StreamTrim { threshold, limit };
        Ok(self.threshold.map(trim))
    }
}

fn parse_count(arg: &[u8], if_negative: &'static str) -> RespResult<u64> {
    u64::try_from(parse_integer(arg)?).map_err(|_| ErrorReply::from(if_negative))
}
