//! The call log: the lines of a timeline for the calls, deliveries and gaps of the user's code.
//!
//! A line reads `action name name "a value" → outcome`. The page finds the names in that text.

use std::env;
use std::fmt::{self, Write as _};

use headcount::simulation::{Record, RecordKind};

use super::timeline::{EntryKind, printable};

/// The environment variable with the only player or key whose calls are kept.
pub(crate) const CALLS_VARIABLE: &str = "HEADCOUNT_SIMULATION_CALLS";

/// The length at which the arguments of a line are cut, and then its outcome.
const MAX_PART_BYTES: usize = 200;

const ARROW: &str = "→";

pub(crate) struct CallLog {
    followed: Option<String>,
}

/// A string that ends the formatting of a long value early.
#[derive(Default)]
struct Bounded(String);

impl CallLog {
    pub(crate) fn from_env() -> Self {
        let followed = env::var(CALLS_VARIABLE).ok().filter(|it| !it.is_empty());
        Self { followed }
    }

    /// The line for a record, unless it is about another name than the followed one.
    pub(crate) fn line(&self, record: &Record<'_>) -> Option<(EntryKind, String)> {
        let kind = match record.kind {
            RecordKind::Call => EntryKind::Call,
            RecordKind::Delivery => EntryKind::Delivery,
            RecordKind::Gap => EntryKind::Gap,
        };
        let args = fmt::from_fn(|f| record.args.iter().try_for_each(|it| write_arg(f, it)));
        let (args, outcome) = (Bounded::of(args), Bounded::of(record.outcome));
        let mut text = format!("{}{args}", record.action);
        if !outcome.is_empty() {
            text = format!("{text} {ARROW} {outcome}");
        }
        let is_wanted = |name: &String| kind == EntryKind::Gap || mentions(&text, name);
        (self.followed.as_ref().is_none_or(is_wanted)).then_some((kind, text))
    }
}

/// Splits a line into its action, the names at the start of its arguments, and the rest.
pub(super) fn split(line: &str) -> (&str, Vec<&str>, &str) {
    let mut words = line.split(' ');
    let action = words.next().unwrap_or_default();
    let names: Vec<&str> = words.take_while(|it| is_name(it)).collect();
    let length = action.len() + names.iter().map(|it| 1 + it.len()).sum::<usize>();
    (action, names, &line[length..])
}

/// Whether the text has the name as a whole word, so that `p1` matches `player:p1` but not `p10`.
pub(crate) fn mentions(text: &str, name: &str) -> bool {
    let is_in_word = |it: char| it.is_alphanumeric() || "_-".contains(it);
    text.match_indices(name).any(|(start, _)| {
        !text[..start].ends_with(is_in_word) && !text[start + name.len()..].starts_with(is_in_word)
    })
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text != ARROW && !is_json(text) && !text.contains(char::is_whitespace)
}

fn is_json(text: &str) -> bool {
    text == "null" || text.starts_with(['"', '{', '['])
}

fn write_arg(f: &mut fmt::Formatter<'_>, arg: &[u8]) -> fmt::Result {
    let text = String::from_utf8_lossy(&arg[..arg.len().min(MAX_PART_BYTES)]);
    if is_name(&text) || is_json(&text) {
        write!(f, " {text}")
    } else {
        write!(f, " {text:?}")
    }
}

impl Bounded {
    fn of(value: impl fmt::Display) -> String {
        let mut text = Self::default();
        if write!(text, "{value}").is_err() {
            text.0.push_str("..");
        }
        printable(&text.0)
    }
}

impl fmt::Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let length = text.floor_char_boundary(MAX_PART_BYTES - self.0.len());
        self.0.push_str(&text[..length]);
        (length == text.len()).then_some(()).ok_or(fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(followed: Option<&str>, args: &[&[u8]], outcome: &str) -> Option<String> {
        let record = Record {
            kind: RecordKind::Call,
            action: "hset",
            args,
            outcome: format_args!("{outcome}"),
        };
        let followed = followed.map(str::to_owned);
        CallLog { followed }.line(&record).map(|(_, text)| text)
    }

    #[test]
    fn a_line_has_its_names_first_and_is_bounded() {
        let text = line(None, &[b"scores", b"ann", b"a\nb", b"", b"\xff"], "true").unwrap();
        assert_eq!(text, "hset scores ann \"a\\nb\" \"\" \u{fffd} → true");
        assert_eq!(split(&text).1, ["scores", "ann"]);
        assert_eq!(split("untrack → x"), ("untrack", vec![], " → x"));
        let long = "é".repeat(100_000);
        let text = line(None, &[long.as_bytes(); 1000], &long).unwrap();
        assert!(text.len() < 2 * MAX_PART_BYTES + 20 && text.ends_with("é.."));
    }

    #[test]
    fn a_followed_name_matches_only_whole_words() {
        for (arg, is_kept) in [
            ("p1", true),
            ("player:p1", true),
            (r#"{"from":"p1"}"#, true),
            ("p10", false),
            ("top1", false),
            ("p1-b", false),
        ] {
            let text = line(Some("p1"), &[arg.as_bytes()], "");
            assert_eq!(text.is_some(), is_kept, "{arg}");
        }
    }
}
