//! Replies: their encoding in RESP2 and RESP3 for a client, and their capture as values for a script
//! or the console.

use std::borrow::Cow;

use bytes::Bytes;

use super::error::{ErrorReply, RespResult};
use super::output::OutputBuffer;
use crate::store::{AtomicReply, Blob, Score};

/// The maximum size to which a reply may grow the output. A short command can request one large
/// value ten thousand times.
const MAX_REPLY_BYTES: usize = 512 * 1024 * 1024;

/// The number of captured values for which an idle connection keeps memory.
const KEPT_CAPTURE_CAPACITY: usize = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Protocol {
    pub(crate) fn version(self) -> usize {
        self as usize + 2
    }
}

/// The type of a value in a reply. The items of a collection follow it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // they are those of RESP3
pub enum Kind {
    SimpleString,
    Error,
    BulkString,
    VerbatimString,
    Double,
    Integer(i64),
    Null,
    Array(usize),
    Set(usize),
    Map(usize),
    Push(usize),
}

#[derive(Debug, Default)]
pub(crate) struct ReplyWriter {
    pub(crate) protocol: Protocol,
    pub(crate) output: OutputBuffer,
    /// While this is set, a value is not encoded. The output gets one unused byte, so that each
    /// value has a [mark](Self::mark) of its own, followed by the value's text.
    pub(crate) is_capturing: bool,
    /// The captured values, each with its mark.
    captured: Vec<(usize, Kind)>,
}

impl ReplyWriter {
    pub(crate) fn new(protocol: Protocol) -> Self {
        Self {
            protocol,
            ..Self::default()
        }
    }

    /// An empty writer with the same settings, for a reply that is [appended](Self::append) later.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            protocol: self.protocol,
            is_capturing: self.is_capturing,
            ..Self::default()
        }
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        let offset = self.mark();
        let moved = other.captured.iter().map(|(at, kind)| (offset + at, *kind));
        self.captured.extend(moved);
        self.output.append(&mut other.output);
    }

    /// The captured values, each with its text.
    pub(crate) fn captured(&self) -> impl Iterator<Item = (Kind, &[u8])> {
        let ends = self.captured.iter().skip(1).map(|(at, _)| *at);
        let values = self.captured.iter().zip(ends.chain([self.mark()]));
        values.map(|((at, kind), end)| (*kind, &self.output.tail[at + 1..end]))
    }

    pub(crate) fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    #[inline]
    pub(crate) fn put(&mut self, reply: impl ToResp) -> RespResult {
        reply.write(self)
    }

    /// Writes each item, without a header.
    pub(crate) fn put_all(&mut self, replies: impl IntoIterator<Item = impl ToResp>) -> RespResult {
        replies.into_iter().try_for_each(|reply| reply.write(self))
    }

    pub(crate) fn array(&mut self, len: usize) -> &mut Self {
        self.value(Kind::Array(len), b"")
    }

    pub(crate) fn set(&mut self, len: usize) -> &mut Self {
        self.resp3_or_array(Kind::Set(len), len)
    }

    pub(crate) fn map(&mut self, len: usize) -> &mut Self {
        self.resp3_or_array(Kind::Map(len), 2 * len)
    }

    pub(crate) fn push(&mut self, len: usize) -> &mut Self {
        self.resp3_or_array(Kind::Push(len), len)
    }

    fn resp3_or_array(&mut self, kind: Kind, items: usize) -> &mut Self {
        if self.is_resp3() {
            self.value(kind, b"")
        } else {
            self.array(items)
        }
    }

    /// Writes alternating names and values, without a header.
    pub(crate) fn put_flat(
        &mut self,
        pairs: impl IntoIterator<Item = (impl ToResp, impl ToResp)>,
    ) -> RespResult {
        pairs
            .into_iter()
            .try_for_each(|(name, value)| self.put(name).and_then(|()| self.put(value)))
    }

    /// Writes an array of pairs, which is flattened in RESP2.
    pub(crate) fn put_pairs(
        &mut self,
        pairs: impl ExactSizeIterator<Item = (impl ToResp, impl ToResp)>,
    ) -> RespResult {
        if self.is_resp3() {
            self.array(pairs.len()).put_all(pairs)
        } else {
            self.array(2 * pairs.len()).put_flat(pairs)
        }
    }

    /// Writes a command as a client sends it.
    pub(crate) fn request(&mut self, name: &[u8], args: &[&[u8]]) {
        self.array(1 + args.len());
        for arg in std::iter::once(&name).chain(args) {
            self.value(Kind::BulkString, arg);
        }
    }

    /// The offset at which the next reply begins.
    pub(crate) fn mark(&self) -> usize {
        self.output.tail.len()
    }

    /// Discards everything written since `mark`.
    #[inline]
    pub(crate) fn truncate(&mut self, mark: usize) {
        self.output.tail.truncate(mark);
        let kept = self.captured.partition_point(|(at, _)| *at < mark);
        self.captured.truncate(kept);
        self.captured.shrink_to(kept.max(KEPT_CAPTURE_CAPACITY));
    }

    /// If the command failed, replaces everything written since `mark` with the error.
    #[inline]
    pub(crate) fn finish(&mut self, mark: usize, result: RespResult) {
        if let Err(error) = result {
            self.truncate(mark);
            self.error(&error);
        }
    }

    /// Writes an error. The message may quote client input, so line breaks are replaced with
    /// spaces.
    pub(crate) fn error(&mut self, ErrorReply(message, _): &ErrorReply) {
        self.value(Kind::Error, message.replace(['\r', '\n'], " ").as_bytes());
    }

    #[inline]
    pub(crate) fn check_size(&self, bytes: usize) -> RespResult {
        if self.output.len() + size_of_val(&self.captured[..]) + bytes > MAX_REPLY_BYTES {
            return Err(ErrorReply::limit(
                "ERR the reply is over the limit of 512 MiB; request less at a time",
            ));
        }
        Ok(())
    }

    #[allow(clippy::inline_always)] // each caller's kind is a constant, which removes the match
    #[inline(always)]
    fn value(&mut self, kind: Kind, text: &[u8]) -> &mut Self {
        if self.is_capturing {
            return self.capture(kind, text);
        }
        match kind {
            Kind::SimpleString => self.raw(b"+").raw(text).raw(b"\r\n"),
            Kind::Error => self.raw(b"-").raw(text).raw(b"\r\n"),
            Kind::Double => self.raw(b",").raw(text).raw(b"\r\n"),
            Kind::VerbatimString if self.is_resp3() => {
                let header = self.line(b'=', text.len() + 4).raw(b"txt:");
                header.raw(text).raw(b"\r\n")
            }
            Kind::BulkString | Kind::VerbatimString => {
                self.output.tail.reserve(text.len() + 16);
                self.line(b'$', text.len()).raw(text).raw(b"\r\n")
            }
            Kind::Integer(number) => self.line(b':', number),
            Kind::Null if self.is_resp3() => self.raw(b"_\r\n"),
            Kind::Null => self.raw(b"$-1\r\n"),
            Kind::Array(len) => self.line(b'*', len),
            Kind::Set(len) => self.line(b'~', len),
            Kind::Map(len) => self.line(b'%', len),
            Kind::Push(len) => self.line(b'>', len),
        }
    }

    #[inline(never)]
    fn capture(&mut self, kind: Kind, text: &[u8]) -> &mut Self {
        self.captured.push((self.mark(), kind));
        self.raw(b" ").raw(text)
    }

    #[inline]
    fn line(&mut self, kind: u8, number: impl itoa::Integer) -> &mut Self {
        self.output.tail.push(kind);
        self.raw(itoa::Buffer::new().format(number).as_bytes())
            .raw(b"\r\n")
    }

    #[inline]
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.output.tail.extend_from_slice(bytes);
        self
    }
}

/// A value that can be encoded as a reply.
pub(crate) trait ToResp {
    fn write(self, out: &mut ReplyWriter) -> RespResult;
}

/// A simple string, such as `PONG`.
pub(crate) struct SimpleString(pub(crate) &'static str);

/// The null reply of a command that otherwise returns an array.
pub(crate) struct NullArray;

/// Human-readable text.
pub(crate) struct VerbatimText(pub(crate) String);

/// Implements `ToResp` for small values that need no size check.
macro_rules! short {
    ($($type:ty: |$reply:pat_param, $out:ident| $write:expr;)*) => {$(
        impl ToResp for $type {
            #[inline]
            fn write(self, $out: &mut ReplyWriter) -> RespResult {
                let $reply = self;
                $write;
                Ok(())
            }
        }
    )*};
}

short! {
    (): |(), out| out.value(Kind::SimpleString, b"OK");
    SimpleString: |SimpleString(word), out| out.value(Kind::SimpleString, word.as_bytes());
    i64: |number, out| out.value(Kind::Integer(number), b"");
    usize: |number, out| out.value(Kind::Integer(number as i64), b"");
    bool: |yes, out| out.value(Kind::Integer(yes.into()), b"");
    VerbatimText: |VerbatimText(text), out| out.value(Kind::VerbatimString, text.as_bytes());
    NullArray: |NullArray, out| if out.is_resp3() || out.is_capturing {
        out.value(Kind::Null, b"")
    } else {
        out.raw(b"*-1\r\n")
    };
}

impl ToResp for &[u8] {
    #[inline]
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        out.check_size(self.len())?;
        out.value(Kind::BulkString, self);
        Ok(())
    }
}

macro_rules! bulk {
    ($($type:ty),*) => {$(
        impl ToResp for $type {
            #[inline]
            fn write(self, out: &mut ReplyWriter) -> RespResult {
                out.put(AsRef::<[u8]>::as_ref(&*self))
            }
        }
    )*};
}

bulk!(&str, String, Cow<'_, [u8]>, Bytes, Blob);

impl ToResp for Score {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        let mut write = |text: &str| {
            if !out.is_resp3() {
                return out.put(text);
            }
            out.value(Kind::Double, text.as_bytes());
            Ok(())
        };
        match self.to_integer() {
            Some(integer) => write(itoa::Buffer::new().format(integer)),
            None => write(&self.to_string()),
        }
    }
}

impl ToResp for AtomicReply {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        match self {
            Self::Nil => out.put(None::<()>),
            Self::Value(value) => out.put(value),
            Self::Flag(yes) => out.put(yes),
            Self::Number(number) => out.put(number),
        }
    }
}

impl<T: ToResp> ToResp for Option<T> {
    #[inline]
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        let Some(reply) = self else {
            out.value(Kind::Null, b"");
            return Ok(());
        };
        out.put(reply)
    }
}

impl<T: ToResp> ToResp for Vec<T> {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        out.check_size(self.len())?;
        out.array(self.len()).put_all(self)
    }
}

impl<A: ToResp, B: ToResp> ToResp for (A, B) {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        out.array(2).put_flat([self])
    }
}
