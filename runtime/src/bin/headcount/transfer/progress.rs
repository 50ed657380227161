//! The output of the commands that copy data: a progress bar on stderr, and a summary on stdout.

use std::io::Write as _;
use std::time::Duration;

use headcount::console::reply::quote_if_needed;
use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

const MAX_EXAMPLES: usize = 10;

/// A progress bar, which is drawn only on a terminal, and cleared when it is dropped.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn new(step: &'static str) -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        bar.set_style(style("{spinner} {msg}  {elapsed}"));
        bar.enable_steady_tick(Duration::from_millis(100));
        Self(bar.with_message(step).with_finish(ProgressFinish::AndClear))
    }

    /// A `total` of zero is unknown.
    pub(crate) fn show(&self, step: &'static str, unit: &'static str, done: usize, total: usize) {
        let Self(bar) = self;
        if bar.length() != Some(total as u64) || bar.message() != step {
            bar.reset();
            bar.set_length(total as u64);
            bar.set_message(step);
            bar.set_prefix(unit);
            bar.set_style(style(match total {
                0 => "{spinner} {msg}  {human_pos} {prefix}",
                _ => "{msg} {bar:30} {human_pos}/{human_len} {prefix}  {eta} left",
            }));
        }
        bar.set_position(done as u64);
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates above are well-formed")
}

/// Formats a count with the phrase that agrees with it: "1 key", or "1,200 keys".
pub(crate) fn quantity(count: usize, singular: &str, plural: &str) -> String {
    let phrase = if count == 1 { singular } else { plural };
    format!("{} {phrase}", HumanCount(count as u64))
}

/// Lists the first few of `count` keys.
pub(crate) fn examples<'a>(keys: impl Iterator<Item = &'a [u8]>, count: usize) -> String {
    let mut names: Vec<String> = keys.take(MAX_EXAMPLES).map(quote_if_needed).collect();
    names.extend((count > names.len()).then(|| "..".to_owned()));
    names.join(", ")
}

/// Prints to standard output. A closed output is ignored, because the work is already done.
pub(crate) fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}
