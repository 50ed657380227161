//! A client's bytes as requests: arrays of bulk strings, or lines as a person types them.
//!
//! Words are places in the buffer, so nothing is copied. The parser goes on where it stopped, and allocates nothing for
//! a length before the bytes have come: time and memory grow with what a client has really sent.

use std::collections::VecDeque;
use std::ops::Range;

use smallvec::SmallVec;

use super::output::LARGE_BYTES;
use super::refusal::Refusal;
use crate::console::line;

/// The longest inline command.
const MAX_LINE_BYTES: usize = 64 * 1024;

/// Digits of a length. More are beyond every bound.
const MAX_DIGITS: usize = 18;

/// The least room for a read.
const READ_BYTES: usize = 2048;

/// The words of one request, its name first.
pub(super) type Words<'a> = SmallVec<[&'a [u8]; 8]>;

/// How much is taken of a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// Requests that are parsed ahead.
    pub(super) requests: usize,
    pub(super) words: usize,
    pub(super) bytes: usize,
    /// What an error says of these bounds.
    pub(super) name: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    bytes: Vec<u8>,
    /// Where the request begins that is being parsed,
    begun: usize,
    /// where its next word does,
    at: usize,
    /// and how many words it lacks.
    missing: usize,
    /// Bytes of an inline command that are known to have no line break.
    searched: usize,
    words: Vec<Range<usize>>,
    /// Which of the words each whole request has.
    whole: VecDeque<Range<usize>>,
    /// The first word of the request that is being parsed.
    first_word: usize,
    /// What is wrong after the whole requests. Nothing can be read behind it.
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

    /// Bytes that wait behind the requests that are parsed.
    pub(super) fn backlog(&self) -> usize {
        self.bytes.len() - self.begun
    }

    pub(super) fn has_whole(&self) -> bool {
        !self.whole.is_empty()
    }

    /// The next whole request.
    #[inline]
    pub(super) fn front(&self) -> Option<Words<'_>> {
        Some(self.words[self.whole.front()?.clone()].iter().map(|word| &self.bytes[word.clone()]).collect())
    }

    #[inline]
    pub(super) fn pop(&mut self) {
        self.whole.pop_front();
    }

    /// Finds the next whole requests, once those before are gone.
    ///
    /// # Errors
    /// What the client has sent is not the protocol, or beyond the bounds.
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

    /// Goes on with a request. Returns whether it is whole.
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
            // Redis skips an array of no or of a negative length.
            self.missing = usize::try_from(count).unwrap_or(0);
            if self.missing > bounds.words {
                return Err(format!("invalid multibulk length: at most {} words {}", bounds.words, bounds.name));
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
                Some(_) => return Err("a bulk string is longer than its length says".to_owned()),
            }
            self.at = to + 2;
            self.missing -= 1;
        }
        Ok(true)
    }

    /// The number behind the `*` or `$` that comes next, and where its line ends.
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

    /// Takes an inline command. Without their quotes its words are no longer than it, so they take its place.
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
        for word in line::split(&rest[..len]).map_err(|_| "unbalanced quotes in request")? {
            let place = to..to + word.len();
            to = place.end;
            self.bytes[place.clone()].copy_from_slice(&word);
            self.words.push(place);
        }
        self.at += len + 1;
        Ok(true)
    }

    /// Lets go of the requests that were carried out, once that moves no more bytes than it frees.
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
