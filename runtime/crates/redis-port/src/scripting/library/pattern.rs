//! Lua 5.1 pattern matching.
//!
//! Lua's own matcher cannot be interrupted, although it can take exponential time, and it recurses
//! without a limit. This one checks the deadline and limits its depth.

use std::ops::Range;

use mlua::{Error, Result};
use smallvec::SmallVec;

use super::super::limits::{Meter, exceeded};

/// The maximum number of captures, as in Lua.
const MAX_CAPTURES: usize = 32;

/// The maximum number of open choices: repetitions and capture brackets.
const MAX_RECURSION: usize = 200;

#[derive(Debug, Clone, Copy)]
pub(super) enum Capture {
    /// `()`, with its offset.
    Position(usize),
    Open(usize),
    Closed(usize, usize),
}

pub(super) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    /// Those of the last match.
    pub(super) captures: SmallVec<Capture, 4>,
    depth: usize,
    meter: Meter,
}

impl<'a> Matcher<'a> {
    /// A leading `^` is an ordinary character unless `allows_anchor` is set.
    pub(super) fn new(text: &'a [u8], pattern: &'a [u8], allows_anchor: bool) -> Self {
        let anchored = pattern.strip_prefix(b"^").filter(|_| allows_anchor);
        Self {
            text,
            pattern: anchored.unwrap_or(pattern),
            is_anchored: anchored.is_some(),
            captures: SmallVec::new(),
            depth: 0,
            meter: Meter::default(),
        }
    }

    pub(super) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// The first match that starts at or after the offset `from`.
    pub(super) fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        for start in from..=self.text.len() {
            self.captures.clear();
            if let Some(end) = self.descend(start, self.pattern)? {
                return Ok(Some(start..end));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    fn descend(&mut self, at: usize, pattern: &[u8]) -> Result<Option<usize>> {
        if self.depth == MAX_RECURSION {
            return Err(exceeded(format!(
                "pattern too complex: it has about {MAX_RECURSION} repetitions and captures or more"
            )));
        }
        self.depth += 1;
        let end = self.match_at(at, pattern);
        self.depth -= 1;
        end
    }

    /// The end of the match of `pattern` that starts at the offset `at`.
    fn match_at(&mut self, mut at: usize, mut pattern: &[u8]) -> Result<Option<usize>> {
        loop {
            self.meter.charge(1)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest),
                [b')', rest @ ..] => return self.close(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(at, *digit)?, rest),
                _ => {
                    let (class, rest) = split_class(pattern)?;
                    match rest {
                        [b'?', rest @ ..] => return self.greedy(at, class, 0..1, rest),
                        [b'*', rest @ ..] => return self.greedy(at, class, 0..usize::MAX, rest),
                        [b'+', rest @ ..] => return self.greedy(at, class, 1..usize::MAX, rest),
                        [b'-', rest @ ..] => return self.lazy(at, class, rest),
                        _ => (self.accepts(at, class)?.then_some(at + 1), rest),
                    }
                }
            };
            let Some(next) = next else {
                return Ok(None);
            };
            at = next;
            pattern = rest;
        }
    }

    fn accepts(&mut self, at: usize, class: &[u8]) -> Result<bool> {
        self.meter.charge(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in(class, *byte)))
    }

    /// Repeats `class` as often as possible. `counts` includes its end.
    fn greedy(
        &mut self,
        at: usize,
        class: &[u8],
        counts: Range<usize>,
        rest: &[u8],
    ) -> Result<Option<usize>> {
        let mut longest = 0;
        while longest < counts.end && self.accepts(at + longest, class)? {
            longest += 1;
        }
        for count in (counts.start..=longest).rev() {
            if let Some(end) = self.descend(at + count, rest)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn lazy(&mut self, mut at: usize, class: &[u8], rest: &[u8]) -> Result<Option<usize>> {
        loop {
            let end = self.descend(at, rest)?;
            if end.is_some() || !self.accepts(at, class)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(capture);
        let end = self.descend(at, rest)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        let mut innermost_first = self.captures.iter().enumerate().rev();
        let (index, start) = innermost_first
            .find_map(|(index, capture)| match capture {
                Capture::Open(start) => Some((index, *start)),
                Capture::Position(_) | Capture::Closed(..) => None,
            })
            .ok_or_else(|| Error::runtime("invalid pattern capture"))?;
        self.captures[index] = Capture::Closed(start, at);
        let end = self.descend(at, rest)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1;
        for (offset, byte) in self.text.iter().enumerate().skip(at + 1) {
            self.meter.charge(1)?;
            if *byte == close {
                unclosed -= 1;
                if unclosed == 0 {
                    return Ok(Some(offset + 1));
                }
            } else if *byte == open {
                unclosed += 1;
            }
        }
        Ok(None)
    }

    /// Matches the set after `%f`, and returns the rest of the pattern too.
    fn frontier<'p>(&mut self, at: usize, pattern: &'p [u8]) -> Result<(Option<usize>, &'p [u8])> {
        if !pattern.starts_with(b"[") {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        }
        let (set, rest) = split_class(pattern)?;
        self.meter.charge(set.len())?;
        let is_member = |at: usize| is_in(set, self.text.get(at).copied().unwrap_or(0));
        let is_frontier = !is_member(at.wrapping_sub(1)) && is_member(at);
        Ok((is_frontier.then_some(at), rest))
    }

    fn back_reference(&mut self, at: usize, digit: u8) -> Result<Option<usize>> {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(&Capture::Closed(start, end)) => {
                self.meter.charge(end - start)?;
                let is_repeated = self.text[at..].starts_with(&self.text[start..end]);
                Ok(is_repeated.then_some(at + end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(Error::runtime("invalid capture index")),
        }
    }
}

/// Splits off the first character class: `x`, `%x` or `[set]`.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let len = match pattern {
        [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // The first member may be `]`.
            let mut at = 1 + usize::from(rest.starts_with(b"^"));
            loop {
                at += match pattern.get(at) {
                    Some(b'%') => 2,
                    Some(_) => 1,
                    None => return Err(Error::runtime("malformed pattern (missing ']')")),
                };
                if pattern.get(at) == Some(&b']') {
                    break at + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(len))
}

fn is_in(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_in_named(*name, byte),
        [b'[', b'^', members @ .., b']'] => !is_in_set(members, byte),
        [b'[', members @ .., b']'] => is_in_set(members, byte),
        _ => class == [byte],
    }
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

/// Whether `byte` is in the class `%name`. An upper-case name is the complement.
fn is_in_named(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member != name.is_ascii_uppercase()
}
