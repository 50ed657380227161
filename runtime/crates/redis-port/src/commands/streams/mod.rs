//! Stream commands, without consumer groups.
//!
//! `XADD` runs on the leader, which assigns the ids. The other commands use the local
//! replica, where entries arrive in the order of their ids.

mod stream_arguments;

use std::time::Duration;

use super::arguments::{Lowercase, Options, check_arg_count};
use super::prelude::*;
use super::unsupported::NO_CONSUMER_GROUPS;
use crate::execution::blocking::Blocked;
use crate::protocol::replies::{NullArray, ReplyWriter, ToResp};
use crate::store::{
    AtomicCommand, AtomicReply, Edit, NewEntry, NewEntryId, StreamEntry, StreamId, StreamView,
    parse_integer,
};
use stream_arguments::{TrimOptions, parse_id, parse_new_id, parse_range};

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    atomic("xadd", -5, Keys::FIRST, &[STREAM, FAST], xadd),
    write("xtrim", -4, Keys::FIRST, &[STREAM], xtrim).with(&[UNBATCHED]),
    write("xdel", -3, Keys::FIRST, &[STREAM, FAST], xdel),
    read("xlen", 2, Keys::FIRST, &[STREAM, FAST], xlen),
    read("xrange", -4, Keys::FIRST, &[STREAM], |call, args| xrange(call, args, false)).with(&[UNBATCHED]),
    read("xrevrange", -4, Keys::FIRST, &[STREAM], |call, args| xrange(call, args, true)).with(&[UNBATCHED]),
    write("xread", -4, Keys::STREAMS, &[STREAM, BLOCKING], xread).with(&[UNBATCHED, READ_ONLY]),
    read("xinfo", -2, Keys::fixed(2, 2, 1), &[STREAM], xinfo)
        .subcommands("stream", "")
        .with(&[UNBATCHED])
        .when_queued(|_, args| check_subcommand("xinfo", args, &[("stream", 1)])),
];

const XADD: Events = &[Event::new(Class::STREAM, "xadd")];

/// The number of entries that `XINFO STREAM FULL` returns without `COUNT`, as in Redis.
const DEFAULT_INFO_ENTRIES: usize = 10;

fn xadd(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let mut rest = &args[1..];
    let mut options = TrimOptions::default();
    let mut creates_stream = true;
    let id = loop {
        if options.take(&mut rest)? {
            continue;
        }
        match rest.split_off_first() {
            Some(option) if option.eq_ignore_ascii_case(b"nomkstream") => creates_stream = false,
            id => break id.map(|id| parse_new_id(id)).transpose()?,
        }
    };
    let trim = options.finish()?;
    let has_pairs = !rest.is_empty() && rest.len().is_multiple_of(2);
    let id = id
        .filter(|_| has_pairs)
        .ok_or_else(|| ErrorReply::wrong_arity("xadd"))?;
    if id == NewEntryId::Exact(StreamId::MIN) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    call.server.settings.limits.check_values("xadd", rest)?;
    let entry = NewEntry {
        id,
        fields: StreamEntry::encode_fields(rest),
        creates_stream,
        trim,
    };
    let command = AtomicCommand::Edit {
        key: args[0].into(),
        edit: Edit::AppendEntry(Box::new(entry)),
    };
    call.execute_atomic_with(command, move |out, reply| match reply {
        AtomicReply::Number(added) => out.put(StreamId::from_reply(added)).and(Ok(XADD)),
        AtomicReply::Flag(_) => Err(refused_id(id)),
        AtomicReply::Nil | AtomicReply::Value(_) => out.put(reply).and(Ok(&[])),
    })
}

fn refused_id(id: NewEntryId) -> ErrorReply {
    match id {
        NewEntryId::Generated => {
            "ERR The stream has exhausted the last possible ID, unable to add more items".into()
        }
        NewEntryId::NextIn { .. } | NewEntryId::Exact(_) => {
            "ERR The ID specified in XADD is equal or smaller than the target stream top item"
                .into()
        }
    }
}

fn xtrim(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let mut rest = &args[1..];
    let mut options = TrimOptions::default();
    while options.take(&mut rest)? {}
    if !rest.is_empty() {
        return Err(ErrorReply::SYNTAX);
    }
    let trim = options.finish()?.ok_or(ErrorReply::SYNTAX)?;
    let removed = call.store.trim_stream(args[0], trim)?;
    call.finish_counted(removed, Event::new(Class::STREAM, "xtrim"), args[0])
}

fn xdel(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    // Redis looks at the key before it parses the ids.
    if call.store.stream(args[0])?.is_none() {
        return call.out.put(0_usize);
    }
    let ids = args[1..].iter().map(|id| parse_id(id));
    let ids = ids.collect::<RespResult<Vec<_>>>()?;
    let removed = call.store.delete_entries(args[0], &ids)?;
    call.finish_counted(removed, Event::new(Class::STREAM, "xdel"), args[0])
}

fn xlen(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let stream = call.store.stream(args[0])?;
    call.out.put(stream.map_or(0, StreamView::len))
}

fn xrange(call: ReadContext<'_>, args: Args<'_>, is_reversed: bool) -> RespResult {
    let ids = if is_reversed {
        parse_range(args[2], args[1])?
    } else {
        parse_range(args[1], args[2])?
    };
    let mut options = Options(&args[3..]);
    let mut count = usize::MAX;
    while let Some(option) = options.next() {
        match option.as_str() {
            "count" => count = usize::try_from(parse_integer(options.value()?)?).unwrap_or(0),
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    let Some(stream) = call.store.stream(args[0])? else {
        return call.out.put(Vec::<()>::new());
    };
    if count == 0 {
        return call.out.put(NullArray);
    }
    let entries: Vec<_> = if is_reversed {
        stream.range(ids).rev().take(count).collect()
    } else {
        stream.range(ids).take(count).collect()
    };
    call.out.put(entries)
}

/// The arguments of `XREAD`.
struct ReadRequest<'a> {
    count: usize,
    /// `None` without `BLOCK`. Zero waits for ever.
    timeout: Option<Duration>,
    keys: Args<'a>,
    ids: Args<'a>,
}

impl<'a> ReadRequest<'a> {
    fn parse(args: Args<'a>) -> RespResult<Self> {
        let mut options = Options(args);
        let mut count = usize::MAX;
        let mut timeout = None;
        loop {
            match options.next().ok_or(ErrorReply::SYNTAX)?.as_str() {
                "count" => {
                    let wanted = usize::try_from(parse_integer(options.value()?)?).ok();
                    count = wanted.filter(|it| *it > 0).unwrap_or(usize::MAX);
                }
                "block" => timeout = Some(parse_timeout_ms(options.value()?)?),
                "streams" if !options.0.is_empty() => break,
                "group" | "noack" => return Err(no_consumer_groups()),
                _ => return Err(ErrorReply::SYNTAX),
            }
        }
        let (keys, ids) = options.0.split_at(options.0.len() / 2);
        if keys.len() != ids.len() {
            return Err(
                "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be \
                 specified."
                    .into(),
            );
        }
        Ok(Self {
            count,
            timeout,
            keys,
            ids,
        })
    }
}

fn parse_timeout_ms(arg: &[u8]) -> RespResult<Duration> {
    let ms = parse_integer(arg).map_err(|_| "ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
    Ok(Duration::from_millis(ms))
}

fn xread(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let request = ReadRequest::parse(args)?;
    check_arg_count(request.keys, call.server.settings.limits.max_arguments)?;
    let mut found = Vec::new();
    let mut found_bytes = 0;
    let mut resolved_ids = Vec::new();
    for (index, (key, id)) in request.keys.iter().zip(request.ids).enumerate() {
        let stream = call.store.stream(key)?;
        let after = match *id {
            b"$" => {
                let last_id = stream.map_or(StreamId::MIN, |stream| stream.totals().last_id);
                resolved_ids.push((args.len() - request.ids.len() + index, last_id));
                last_id
            }
            b">" => return Err(no_consumer_groups()),
            id => parse_id(id)?,
        };
        if let (Some(stream), Some(start)) = (stream, after.next()) {
            let entries = stream.range(start..=StreamId::MAX).take(request.count);
            let entries: Vec<_> = entries.collect();
            // A short command can name one long stream thousands of times.
            found_bytes += size_of_val(&entries[..]);
            call.out.check_size(found_bytes)?;
            if !entries.is_empty() {
                found.push((call.database.client_key(key), entries));
            }
        }
    }
    // A snapshot's entries arrive in any order, so a reader could skip some of them.
    if !found.is_empty() && (call.is_primary || !call.store.is_incomplete()) {
        return if call.out.is_resp3() {
            call.out.map(found.len()).put_flat(found)
        } else {
            call.out.put(found)
        };
    }
    let Some(timeout) = request.timeout else {
        return call.out.put(NullArray);
    };
    let mut blocked = Blocked::new(request.keys, timeout).wake_all().on_streams();
    for (index, id) in resolved_ids {
        blocked = blocked.replace_arg(index, id.to_string());
    }
    call.block_or(blocked, NullArray)
}

fn xinfo(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let unknown = || ErrorReply::unknown_subcommand("XINFO", args[0], "STREAM");
    let (key, options) = match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("stream", [key, options @ ..]) => (key, options),
        ("groups" | "consumers", _) => return Err(no_consumer_groups()),
        _ => return Err(unknown()),
    };
    let stream = call.store.stream(key)?.ok_or("ERR no such key")?;
    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    let full_count = match options {
        [] => None,
        [full] if is(full, "full") => Some(DEFAULT_INFO_ENTRIES),
        [full, option, count] if is(full, "full") && is(option, "count") => {
            Some(match parse_integer(count)? {
                0 => usize::MAX,
                count => usize::try_from(count).unwrap_or(DEFAULT_INFO_ENTRIES),
            })
        }
        _ => return Err(unknown()),
    };
    write_info(call.out, stream, full_count)
}

fn write_info(
    out: &mut ReplyWriter,
    stream: StreamView<'_>,
    full_count: Option<usize>,
) -> RespResult {
    let entries = || stream.range(StreamId::MIN..=StreamId::MAX);
    let first = entries().next();
    let totals = stream.totals();
    out.map(if full_count.is_some() { 9 } else { 10 });
    // Redis packs entries into the nodes of its tree. Here, each entry is indexed separately.
    let sizes = ["length", "radix-tree-keys", "radix-tree-nodes"];
    out.put_flat(sizes.map(|name| (name, stream.len())))?;
    out.put_flat([
        ("last-generated-id", totals.last_id),
        ("max-deleted-entry-id", totals.max_deleted_id),
    ])?;
    out.put_flat([("entries-added", totals.entries_added as usize)])?;
    let first_id = first.map_or(StreamId::MIN, |entry| entry.id);
    out.put_flat([("recorded-first-entry-id", first_id)])?;
    if let Some(count) = full_count {
        let entries: Vec<_> = entries().take(count).collect();
        return out.put_flat([("entries", entries), ("groups", Vec::new())]);
    }
    out.put_flat([("groups", 0_usize)])?;
    out.put_flat([
        ("first-entry", first),
        ("last-entry", entries().next_back()),
    ])
}

fn no_consumer_groups() -> ErrorReply {
    format!("ERR {NO_CONSUMER_GROUPS}").into()
}

impl ToResp for StreamId {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        out.put(self.to_string())
    }
}

impl ToResp for StreamEntry<'_> {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        let fields = self.fields().ok_or_else(|| {
            format!(
                "ERR the stream entry {} has an unknown format, because another release of \
                 headcount wrote it; upgrade all nodes, or remove it with XDEL",
                self.id
            )
        })?;
        out.put((self.id, fields))
    }
}
