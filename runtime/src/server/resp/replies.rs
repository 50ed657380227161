//! Reply encoding for RESP2 and RESP3.

use std::borrow::Cow;

use bytes::Bytes;
use headcount_presence::internal::{AtomicReply, Blob, Score};

use super::error::{ErrorReply, RespResult};
use super::output::OutputBuffer;

/// The maximum size to which a reply may grow the output. A short command can request one large
/// value ten thousand times.
const MAX_REPLY_BYTES: usize = 512 * 1024 * 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Protocol {
    pub(super) fn version(self) -> usize {
        self as usize + 2
    }
}

#[derive(Debug, Default)]
pub(super) struct ReplyWriter {
    pub(super) protocol: Protocol,
    pub(super) output: OutputBuffer,
}

impl ReplyWriter {
    pub(super) fn new(protocol: Protocol) -> Self {
        Self {
            protocol,
            output: OutputBuffer::default(),
        }
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    #[inline]
    pub(super) fn put(&mut self, reply: impl ToResp) -> RespResult {
        reply.write(self)
    }

    /// Writes each item, without a header.
    pub(super) fn put_all(&mut self, replies: impl IntoIterator<Item = impl ToResp>) -> RespResult {
        replies.into_iter().try_for_each(|reply| reply.write(self))
    }

    pub(super) fn array(&mut self, len: usize) -> &mut Self {
        self.line(b'*', len)
    }

    pub(super) fn set(&mut self, len: usize) -> &mut Self {
        self.line(if self.is_resp3() { b'~' } else { b'*' }, len)
    }

    pub(super) fn map(&mut self, len: usize) -> &mut Self {
        if self.is_resp3() {
            self.line(b'%', len)
        } else {
            self.array(2 * len)
        }
    }

    pub(super) fn push(&mut self, len: usize) -> &mut Self {
        self.line(if self.is_resp3() { b'>' } else { b'*' }, len)
    }

    /// Writes alternating names and values, without a header.
    pub(super) fn put_flat(
        &mut self,
        pairs: impl IntoIterator<Item = (impl ToResp, impl ToResp)>,
    ) -> RespResult {
        pairs
            .into_iter()
            .try_for_each(|(name, value)| self.put(name).and_then(|()| self.put(value)))
    }

    /// Writes an array of pairs, which is flattened in RESP2.
    pub(super) fn put_pairs(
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
    pub(super) fn request(&mut self, name: &[u8], args: &[&[u8]]) {
        self.array(1 + args.len());
        for arg in std::iter::once(&name).chain(args) {
            self.line(b'$', arg.len()).raw(arg).raw(b"\r\n");
        }
    }

    /// The offset at which the next reply begins.
    pub(super) fn mark(&self) -> usize {
        self.output.tail.len()
    }

    /// If the command failed, replaces everything written since `mark` with the error.
    #[inline]
    pub(super) fn finish(&mut self, mark: usize, result: RespResult) {
        if let Err(error) = result {
            self.output.tail.truncate(mark);
            self.error(&error);
        }
    }

    /// Writes an error. The message may quote client input, so line breaks are replaced with
    /// spaces.
    pub(super) fn error(&mut self, ErrorReply(message, _): &ErrorReply) {
        self.output.tail.push(b'-');
        self.output.tail.extend(message.bytes().map(|byte| {
            if matches!(byte, b'\r' | b'\n') {
                b' '
            } else {
                byte
            }
        }));
        self.raw(b"\r\n");
    }

    #[inline]
    pub(super) fn check_size(&self, bytes: usize) -> RespResult {
        if self.output.len() + bytes > MAX_REPLY_BYTES {
            return Err(ErrorReply::limit(
                "ERR the reply is over the limit of 512 MiB; request less at a time",
            ));
        }
        Ok(())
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
pub(super) trait ToResp {
    fn write(self, out: &mut ReplyWriter) -> RespResult;
}

/// A simple string, such as `PONG`.
pub(super) struct SimpleString(pub(super) &'static str);

/// The null reply of a command that otherwise returns an array.
pub(super) struct NullArray;

/// Human-readable text.
pub(super) struct VerbatimText(pub(super) String);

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
    (): |(), out| out.raw(b"+OK\r\n");
    SimpleString: |SimpleString(word), out| out.raw(b"+").raw(word.as_bytes()).raw(b"\r\n");
    i64: |number, out| out.line(b':', number);
    usize: |number, out| out.line(b':', number);
    bool: |yes, out| out.raw(if yes { b":1\r\n" } else { b":0\r\n" });
    NullArray: |NullArray, out| out.raw(if out.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
}

impl ToResp for &[u8] {
    #[inline]
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        out.check_size(self.len())?;
        out.output.tail.reserve(self.len() + 16);
        out.line(b'$', self.len()).raw(self).raw(b"\r\n");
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
            out.raw(b",").raw(text.as_bytes()).raw(b"\r\n");
            Ok(())
        };
        match self.to_integer() {
            Some(integer) => write(itoa::Buffer::new().format(integer)),
            None => write(&self.to_string()),
        }
    }
}

impl ToResp for VerbatimText {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        if !out.is_resp3() {
            return out.put(self.0);
        }
        out.line(b'=', self.0.len() + 4)
            .raw(b"txt:")
            .raw(self.0.as_bytes())
            .raw(b"\r\n");
        Ok(())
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
            out.raw(if out.is_resp3() { b"_\r\n" } else { b"$-1\r\n" });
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
