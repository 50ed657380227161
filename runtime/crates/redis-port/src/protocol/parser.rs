//! The request parser, for arrays of bulk strings and for inline commands.
//!
//! Arguments are ranges of the input buffer, so nothing is copied. The parser is incremental, and
//! allocates nothing for a declared length until the bytes arrive. Time and memory are therefore
//! proportional to what the client really sent.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::error::ErrorReply;
use super::output::LARGE_BYTES;
use crate::store::tokenizer;

/// The longest inline command.
const MAX_LINE_BYTES: usize = 64 * 1024;

/// The maximum number of digits in a length. A longer number exceeds every limit.
const MAX_DIGITS: usize = 18;

/// The minimum free buffer space for a read.
const MIN_READ_BYTES: usize = 2048;

/// The command name and arguments of one request.
pub(crate) type Argv<'a> = SmallVec<&'a [u8], 8>;

/// Limits on a client's input.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ParseLimits {
    /// The maximum number of requests parsed ahead.
    pub(crate) requests: usize,
    pub(crate) args: usize,
    pub(crate) bytes: usize,
    /// How an error message describes these limits.
    pub(crate) description: &'static str,
}

#[derive(Debug, Default)]
pub(crate) struct RequestParser {
    buffer: Vec<u8>,
    /// The offset of the request being parsed.
    request_start: usize,
    /// The offset of its next argument.
    cursor: usize,
    /// The number of arguments that it still lacks.
    missing_args: usize,
    /// The number of bytes of an inline command already searched for a line break.
    searched: usize,
    args: Vec<Range<usize>>,
    /// The range in `args` of each complete request.
    complete: VecDeque<Range<usize>>,
    /// The index in `args` at which the request being parsed begins.
    first_arg: usize,
    /// A protocol error that follows the complete requests. Nothing after it can be parsed.
    malformed: Option<ErrorReply>,
    /// Arguments that replace those of the first request, by their index after the command name.
    replaced_args: Vec<(usize, Bytes)>,
    popped: u64,
}

impl RequestParser {
    /// The buffer to append to, with room for a read.
    pub(crate) fn read_buffer(&mut self) -> &mut Vec<u8> {
        let was_full = self.buffer.len() == self.buffer.capacity();
        if self.complete.is_empty() {
            self.compact();
        }
        let additional = if was_full {
            (2 * self.buffer.capacity()).clamp(MIN_READ_BYTES, LARGE_BYTES)
        } else {
            MIN_READ_BYTES
        };
        self.buffer.reserve(additional);
        &mut self.buffer
    }

    /// The number of buffered bytes after the parsed requests.
    pub(crate) fn backlog(&self) -> usize {
        self.buffer.len() - self.request_start
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let ranges = self.args.capacity() + self.complete.capacity();
        self.buffer.capacity() + ranges * size_of::<Range<usize>>()
    }

    pub(crate) fn free_if_empty(&mut self) {
        if self.buffer.is_empty() {
            (self.buffer, self.args, self.complete) = Default::default();
        }
    }

    pub(crate) fn has_request(&self) -> bool {
        !self.complete.is_empty()
    }

    /// The next complete request.
    #[inline]
    pub(crate) fn front(&self) -> Option<Argv<'_>> {
        let mut request = self.request(self.complete.front()?);
        for (index, value) in &self.replaced_args {
            if let Some(arg) = request.get_mut(index.saturating_add(1)) {
                *arg = value;
            }
        }
        Some(request)
    }

    /// All complete requests.
    pub(crate) fn requests(&self) -> impl Iterator<Item = Argv<'_>> {
        let rest = self.complete.iter().skip(1);
        self.front()
            .into_iter()
            .chain(rest.map(|args| self.request(args)))
    }

    #[inline]
    fn request(&self, args: &Range<usize>) -> Argv<'_> {
        let args = self.args[args.clone()].iter();
        args.map(|arg| &self.buffer[arg.clone()]).collect()
    }

    /// Replaces arguments of the next request.
    pub(crate) fn replace_args(&mut self, args: Vec<(usize, Bytes)>) {
        self.replaced_args.extend(args);
    }

    #[inline]
    pub(crate) fn pop(&mut self) {
        self.complete.pop_front();
        self.replaced_args.clear();
        self.popped += 1;
    }

    /// The number of requests that were consumed so far.
    pub(crate) fn popped(&self) -> u64 {
        self.popped
    }

    /// Parses more requests, once the previous ones have been consumed.
    ///
    /// # Errors
    /// If the input violates the protocol or exceeds `limits`.
    pub(crate) fn parse(&mut self, limits: ParseLimits) -> Result<(), ErrorReply> {
        if self.has_request() {
            return Ok(());
        }
        self.compact();
        while self.malformed.is_none() && self.complete.len() < limits.requests {
            match self.parse_one(limits) {
                Ok(true) => self.end_request(),
                Ok(false) => break,
                Err(reason) => {
                    self.malformed = Some(format!("ERR Protocol error: {reason}").into());
                }
            }
        }
        self.malformed
            .clone()
            .filter(|_| !self.has_request())
            .map_or(Ok(()), Err)
    }

    fn end_request(&mut self) {
        if self.args.len() > self.first_arg {
            self.complete.push_back(self.first_arg..self.args.len());
        }
        (self.first_arg, self.request_start) = (self.args.len(), self.cursor);
    }

    /// Continues parsing a request. Returns whether it is complete.
    fn parse_one(&mut self, limits: ParseLimits) -> Result<bool, String> {
        if self.missing_args == 0 {
            match self.buffer.get(self.cursor) {
                None => return Ok(false),
                Some(b'*') => {}
                Some(_) => return self.parse_inline(),
            }
            let Some((count, after)) = self
                .parse_length()
                .map_err(|()| "invalid multibulk length")?
            else {
                return Ok(false);
            };
            // Redis ignores an array with a zero or negative length.
            self.missing_args = usize::try_from(count).unwrap_or(0);
            if self.missing_args > limits.args {
                return Err(format!(
                    "invalid multibulk length: at most {} arguments {}",
                    limits.args, limits.description
                ));
            }
            self.cursor = after;
        }
        while self.missing_args > 0 {
            match self.buffer.get(self.cursor) {
                None => return Ok(false),
                Some(b'$') => {}
                Some(other) => return Err(format!("expected '$', got '{}'", other.escape_ascii())),
            }
            let Some((len, from)) = self.parse_length().map_err(|()| "invalid bulk length")? else {
                return Ok(false);
            };
            let to = from.saturating_add(usize::try_from(len).map_err(|_| "invalid bulk length")?);
            if to - self.request_start > limits.bytes {
                return Err(format!(
                    "invalid bulk length: at most {} bytes {}",
                    limits.bytes, limits.description
                ));
            }
            match self.buffer.get(to..to + 2) {
                None => return Ok(false),
                Some(b"\r\n") => self.args.push(from..to),
                Some(_) => {
                    return Err("a bulk string is longer than its declared length".to_owned());
                }
            }
            self.cursor = to + 2;
            self.missing_args -= 1;
        }
        Ok(true)
    }

    /// Parses the number after the next `*` or `$`. Returns it and the end of its line.
    #[inline]
    fn parse_length(&self) -> Result<Option<(i64, usize)>, ()> {
        let is_negative = self.buffer.get(self.cursor + 1) == Some(&b'-');
        let (first, mut number) = (self.cursor + 1 + usize::from(is_negative), 0);
        for (digits, byte) in self.buffer[first..].iter().enumerate() {
            match (byte, self.buffer.get(first + digits + 1)) {
                (b'0'..=b'9', _) if digits < MAX_DIGITS => {
                    number = number * 10 + i64::from(byte - b'0');
                }
                (b'\r', None) => break,
                (b'\r', Some(b'\n')) if digits > 0 => {
                    return Ok(Some((
                        if is_negative { -number } else { number },
                        first + digits + 2,
                    )));
                }
                _ => return Err(()),
            }
        }
        Ok(None)
    }

    /// Parses an inline command. Unquoting never lengthens the arguments, so they overwrite the
    /// line in place.
    fn parse_inline(&mut self) -> Result<bool, String> {
        let rest = &self.buffer[self.cursor..];
        let found = rest[self.searched..].iter().position(|byte| *byte == b'\n');
        self.searched = found.map_or(rest.len(), |found| self.searched + found);
        if self.searched > MAX_LINE_BYTES {
            return Err("too big inline request".to_owned());
        }
        if found.is_none() {
            return Ok(false);
        }
        let (len, mut to) = (std::mem::take(&mut self.searched), self.cursor);
        for arg in tokenizer::split(&rest[..len]).map_err(|_| "unbalanced quotes in request")? {
            let range = to..to + arg.len();
            to = range.end;
            self.buffer[range.clone()].copy_from_slice(&arg);
            self.args.push(range);
        }
        self.cursor += len + 1;
        Ok(true)
    }

    /// Removes executed requests from the buffer, once doing so moves no more bytes than it frees.
    fn compact(&mut self) {
        self.args.drain(..std::mem::take(&mut self.first_arg));
        if self.request_start == 0 || self.request_start < self.backlog() {
            return;
        }
        let consumed = std::mem::take(&mut self.request_start);
        self.buffer.drain(..consumed);
        self.cursor -= consumed;
        self.args
            .iter_mut()
            .for_each(|arg| *arg = arg.start - consumed..arg.end - consumed);
        if self.buffer.is_empty() && self.buffer.capacity() > 2 * LARGE_BYTES {
            (self.buffer, self.args) = Default::default();
        }
    }
}
