//! Reply encoding for RESP2 and RESP3.

use std::borrow::Cow;

use bytes::Bytes;
use headcount_presence::door::{Answer, Blob};

use super::error::{Outcome, Refusal};
use super::output::Output;

/// The maximum size to which a reply may grow the output. A short command can request one large value ten thousand
/// times.
const MAX_REPLY_BYTES: usize = 512 * 1024 * 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Protocol {
    pub(super) fn number(self) -> usize {
        self as usize + 2
    }
}

#[derive(Debug, Default)]
pub(super) struct Replies {
    pub(super) protocol: Protocol,
    pub(super) output: Output,
}

impl Replies {
    pub(super) fn new(protocol: Protocol) -> Self {
        Self { protocol, output: Output::default() }
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    #[inline]
    pub(super) fn put(&mut self, reply: impl Reply) -> Outcome {
        reply.write(self)
    }

    /// Writes each item, without a header.
    pub(super) fn each(&mut self, replies: impl IntoIterator<Item = impl Reply>) -> Outcome {
        replies.into_iter().try_for_each(|reply| reply.write(self))
    }

    pub(super) fn array(&mut self, len: usize) -> &mut Self {
        self.line(b'*', len)
    }

    pub(super) fn set(&mut self, len: usize) -> &mut Self {
        self.line(if self.is_resp3() { b'~' } else { b'*' }, len)
    }

    pub(super) fn map(&mut self, len: usize) -> &mut Self {
        if self.is_resp3() { self.line(b'%', len) } else { self.array(2 * len) }
    }

    pub(super) fn push(&mut self, len: usize) -> &mut Self {
        self.line(if self.is_resp3() { b'>' } else { b'*' }, len)
    }

    /// Writes alternating names and values, without a header.
    pub(super) fn flat(&mut self, pairs: impl IntoIterator<Item = (impl Reply, impl Reply)>) -> Outcome {
        pairs.into_iter().try_for_each(|(name, value)| self.put(name).and_then(|()| self.put(value)))
    }

    /// Writes an array of pairs, which is flattened in RESP2.
    pub(super) fn pairs(&mut self, pairs: impl ExactSizeIterator<Item = (impl Reply, impl Reply)>) -> Outcome {
        if self.is_resp3() { self.array(pairs.len()).each(pairs) } else { self.array(2 * pairs.len()).flat(pairs) }
    }

    /// The offset at which the next reply begins.
    pub(super) fn mark(&self) -> usize {
        self.output.tail.len()
    }

    /// If the command failed, replaces everything written since `mark` with the error.
    #[inline]
    pub(super) fn settle(&mut self, mark: usize, outcome: Outcome) {
        if let Err(refusal) = outcome {
            self.output.tail.truncate(mark);
            self.error(&refusal);
        }
    }

    /// Writes an error. The message may quote client input, so line breaks are replaced with spaces.
    pub(super) fn error(&mut self, Refusal(words): &Refusal) {
        self.output.tail.push(b'-');
        self.output.tail.extend(words.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        self.raw(b"\r\n");
    }

    #[inline]
    fn check_room(&self, bytes: usize) -> Outcome {
        if self.output.len() + bytes > MAX_REPLY_BYTES {
            return Err("ERR the reply is over the limit of 512 MiB; request less at a time".into());
        }
        Ok(())
    }

    #[inline]
    fn line(&mut self, kind: u8, number: impl itoa::Integer) -> &mut Self {
        self.output.tail.push(kind);
        self.raw(itoa::Buffer::new().format(number).as_bytes()).raw(b"\r\n")
    }

    #[inline]
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.output.tail.extend_from_slice(bytes);
        self
    }
}

/// A value that can be encoded as a reply.
pub(super) trait Reply {
    fn write(self, out: &mut Replies) -> Outcome;
}

/// A simple string, such as `PONG`.
pub(super) struct Status(pub(super) &'static str);

/// The null reply of a command that otherwise returns an array.
pub(super) struct NoArray;

/// An integer score, in a position where Redis returns a double.
#[derive(Debug, Clone, Copy)]
pub(super) struct Score(pub(super) i64);

/// Human-readable text.
pub(super) struct Text(pub(super) String);

/// Implements `ToResp` for small values that need no size check.
macro_rules! short {
    ($($type:ty: |$reply:pat_param, $out:ident| $write:expr;)*) => {$(
        impl Reply for $type {
            #[inline]
            fn write(self, $out: &mut Replies) -> Outcome {
                let $reply = self;
                $write;
                Ok(())
            }
        }
    )*};
}

short! {
    (): |(), out| out.raw(b"+OK\r\n");
    Status: |Status(word), out| out.raw(b"+").raw(word.as_bytes()).raw(b"\r\n");
    i64: |number, out| out.line(b':', number);
    usize: |number, out| out.line(b':', number);
    bool: |yes, out| out.raw(if yes { b":1\r\n" } else { b":0\r\n" });
    NoArray: |NoArray, out| out.raw(if out.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
}

impl Reply for &[u8] {
    #[inline]
    fn write(self, out: &mut Replies) -> Outcome {
        out.check_room(self.len())?;
        out.output.tail.reserve(self.len() + 16);
        out.line(b'$', self.len()).raw(self).raw(b"\r\n");
        Ok(())
    }
}

macro_rules! bulk {
    ($($type:ty),*) => {$(
        impl Reply for $type {
            #[inline]
            fn write(self, out: &mut Replies) -> Outcome {
                out.put(AsRef::<[u8]>::as_ref(&*self))
            }
        }
    )*};
}

bulk!(&str, String, Cow<'_, [u8]>, Bytes, Blob);

impl Reply for Score {
    fn write(self, out: &mut Replies) -> Outcome {
        if !out.is_resp3() {
            return out.put(itoa::Buffer::new().format(self.0));
        }
        out.line(b',', self.0);
        Ok(())
    }
}

impl Reply for Text {
    fn write(self, out: &mut Replies) -> Outcome {
        if !out.is_resp3() {
            return out.put(self.0);
        }
        out.line(b'=', self.0.len() + 4).raw(b"txt:").raw(self.0.as_bytes()).raw(b"\r\n");
        Ok(())
    }
}

impl Reply for Answer {
    fn write(self, out: &mut Replies) -> Outcome {
        match self {
            Self::Nil => out.put(None::<()>),
            Self::Value(value) => out.put(value),
            Self::Flag(yes) => out.put(yes),
            Self::Number(number) => out.put(number),
        }
    }
}

impl<T: Reply> Reply for Option<T> {
    #[inline]
    fn write(self, out: &mut Replies) -> Outcome {
        let Some(reply) = self else {
            out.raw(if out.is_resp3() { b"_\r\n" } else { b"$-1\r\n" });
            return Ok(());
        };
        out.put(reply)
    }
}

impl<T: Reply> Reply for Vec<T> {
    fn write(self, out: &mut Replies) -> Outcome {
        out.check_room(self.len())?;
        out.array(self.len()).each(self)
    }
}

impl<A: Reply, B: Reply> Reply for (A, B) {
    fn write(self, out: &mut Replies) -> Outcome {
        out.array(2).flat([self])
    }
}
