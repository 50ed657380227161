//! The request parser, for arrays of bulk strings and for inline commands.
//!
//! Arguments are ranges of the input buffer, so nothing is copied. The parser is incremental, and allocates nothing for
//! a declared length until the bytes arrive. Time and memory are therefore proportional to what the client really sent.

use std::collections::VecDeque;
use std::ops::Range;

use smallvec::SmallVec;

use super::error::Refusal;
use super::output::LARGE_BYTES;
use crate::server::tokenizer;

/// The longest inline command.
const MAX_LINE_BYTES: usize = 64 * 1024;

/// The maximum number of digits in a length. A longer number exceeds every limit.
const MAX_DIGITS: usize = 18;

/// The minimum free buffer space for a read.
const READ_BYTES: usize = 2048;

/// The command name and arguments of one request.
pub(super) type Words<'a> = SmallVec<[&'a [u8]; 8]>;

/// Limits on a client's input.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// The maximum number of requests parsed ahead.
    pub(super) requests: usize,
    pub(super) words: usize,
    pub(super) bytes: usize,
    /// How an error message describes these limits.
    pub(super) name: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    bytes: Vec<u8>,
    /// The offset of the request being parsed.
    begun: usize,
    /// The offset of its next argument.
    at: usize,
    /// The number of arguments that it still lacks.
    missing: usize,
    /// The number of bytes of an inline command already searched for a line break.
    searched: usize,
    words: Vec<Range<usize>>,
    /// The range in `args` of each complete request.
    whole: VecDeque<Range<usize>>,
    /// The index in `args` at which the request being parsed begins.
    first_word: usize,
    /// A protocol error that follows the complete requests. Nothing after it can be parsed.
    malformed: Option<Refusal>,
}

impl Requests {
    /// The buffer to append to, with room for a read.
    pub(super) fn room(&mut self) -> &mut Vec<u8> {
        let was_full = self.bytes.len() == self.bytes.capacity();
        if self.whole.is_empty() {
            self.drop_done();
        }
        let room = if was_full { (2 * self.bytes.capacity()).clamp(READ_BYTES, LARGE_BYTES) } else { READ_BYTES };
        self.bytes.reserve(room);
        &mut self.bytes
    }

    /// The number of buffered bytes after the parsed requests.
    pub(super) fn backlog(&self) -> usize {
        self.bytes.len() - self.begun
    }

    pub(super) fn has_whole(&self) -> bool {
        !self.whole.is_empty()
    }

    /// The next complete request.
    #[inline]
    pub(super) fn front(&self) -> Option<Words<'_>> {
        Some(self.words[self.whole.front()?.clone()].iter().map(|word| &self.bytes[word.clone()]).collect())
    }

    #[inline]
    pub(super) fn pop(&mut self) {
        self.whole.pop_front();
    }

    /// Parses more requests, once the previous ones have been consumed.
    ///
    /// # Errors
    /// If the input violates the protocol or exceeds `limits`.
    pub(super) fn parse(&mut self, bounds: Bounds) -> Result<(), Refusal> {
        if self.has_whole() {
            return Ok(());
        }
        self.drop_done();
        while self.malformed.is_none() && self.whole.len() < bounds.requests {
            match self.parse_one(bounds) {
                Ok(true) => self.end_request(),
                Ok(false) => break,
                Err(why) => self.malformed = Some(format!("ERR Protocol error: {why}").into()),
            }
        }
        self.malformed.clone().filter(|_| !self.has_whole()).map_or(Ok(()), Err)
    }

    fn end_request(&mut self) {
        if self.words.len() > self.first_word {
            self.whole.push_back(self.first_word..self.words.len());
        }
        (self.first_word, self.begun) = (self.words.len(), self.at);
    }

    /// Continues parsing a request. Returns whether it is complete.
    fn parse_one(&mut self, bounds: Bounds) -> Result<bool, String> {
        if self.missing == 0 {
            match self.bytes.get(self.at) {
                None => return Ok(false),
                Some(b'*') => {}
                Some(_) => return self.parse_line(),
            }
            let Some((count, after)) = self.length().map_err(|()| "invalid multibulk length")? else {
                return Ok(false);
            };
            // Redis ignores an array with a zero or negative length.
            self.missing = usize::try_from(count).unwrap_or(0);
            if self.missing > bounds.words {
                return Err(format!("invalid multibulk length: at most {} arguments {}", bounds.words, bounds.name));
            }
            self.at = after;
        }
        while self.missing > 0 {
            match self.bytes.get(self.at) {
                None => return Ok(false),
                Some(b'$') => {}
                Some(other) => return Err(format!("expected '$', got '{}'", other.escape_ascii())),
            }
            let Some((len, from)) = self.length().map_err(|()| "invalid bulk length")? else { return Ok(false) };
            let to = from.saturating_add(usize::try_from(len).map_err(|_| "invalid bulk length")?);
            if to - self.begun > bounds.bytes {
                return Err(format!("invalid bulk length: at most {} bytes {}", bounds.bytes, bounds.name));
            }
            match self.bytes.get(to..to + 2) {
                None => return Ok(false),
                Some(b"\r\n") => self.words.push(from..to),
                Some(_) => return Err("a bulk string is longer than its declared length".to_owned()),
            }
            self.at = to + 2;
            self.missing -= 1;
        }
        Ok(true)
    }

    /// Parses the number after the next `*` or `$`. Returns it and the end of its line.
    #[inline]
    fn length(&self) -> Result<Option<(i64, usize)>, ()> {
        let is_negative = self.bytes.get(self.at + 1) == Some(&b'-');
        let (first, mut number) = (self.at + 1 + usize::from(is_negative), 0);
        for (digits, byte) in self.bytes[first..].iter().enumerate() {
            match (byte, self.bytes.get(first + digits + 1)) {
                (b'0'..=b'9', _) if digits < MAX_DIGITS => number = number * 10 + i64::from(byte - b'0'),
                (b'\r', None) => break,
                (b'\r', Some(b'\n')) if digits > 0 => {
                    return Ok(Some((if is_negative { -number } else { number }, first + digits + 2)));
                }
                _ => return Err(()),
            }
        }
        Ok(None)
    }

    /// Parses an inline command. Unquoting never lengthens the arguments, so they overwrite the line in place.
    fn parse_line(&mut self) -> Result<bool, String> {
        let rest = &self.bytes[self.at..];
        let found = rest[self.searched..].iter().position(|byte| *byte == b'\n');
        self.searched = found.map_or(rest.len(), |found| self.searched + found);
        if self.searched > MAX_LINE_BYTES {
            return Err("too big inline request".to_owned());
        }
        if found.is_none() {
            return Ok(false);
        }
        let (len, mut to) = (std::mem::take(&mut self.searched), self.at);
        for word in tokenizer::split(&rest[..len]).map_err(|_| "unbalanced quotes in request")? {
            let place = to..to + word.len();
            to = place.end;
            self.bytes[place.clone()].copy_from_slice(&word);
            self.words.push(place);
        }
        self.at += len + 1;
        Ok(true)
    }

    /// Removes executed requests from the buffer, once doing so moves no more bytes than it frees.
    fn drop_done(&mut self) {
        self.words.drain(..std::mem::take(&mut self.first_word));
        if self.begun == 0 || self.begun < self.backlog() {
            return;
        }
        let done = std::mem::take(&mut self.begun);
        self.bytes.drain(..done);
        self.at -= done;
        self.words.iter_mut().for_each(|word| *word = word.start - done..word.end - done);
        if self.bytes.is_empty() && self.bytes.capacity() > 2 * LARGE_BYTES {
            (self.bytes, self.words) = Default::default();
        }
    }
}
