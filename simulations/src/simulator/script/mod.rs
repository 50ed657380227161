//! Scripts: console commands, faults and expectations in a text file, which needs no Rust.
//!
//! The whole file is parsed before a node starts, so a mistake costs no run.
//!
//! - `parser`: the syntax; `words`: quoting and comments; `player`: one run

mod parser;
mod player;
mod words;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use headcount_cluster::platform::text;

use self::parser::Script;
use crate::simulator::full::diagnostics::failure_page;
use crate::simulator::full::diagnostics::timeline::printable;

const MAX_SCRIPT_BYTES: usize = 64 * 1024;

const NO_EXPECTATIONS: &str = "warning: the script has no expectation, so it checks only that no command \
    fails; add one with `=>`, `contains` or `receives`";

/// The exit code for a script or a file that cannot be used.
const EXIT_INVALID: u8 = 2;

/// Run a script of console commands, faults and expectations on a simulated cluster
#[derive(Debug, Parser)]
#[command(
    name = "cargo simulate",
    after_help = "docs/guides/simulation/scripts.md describes the language."
)]
pub struct ScriptCommand {
    /// The script, such as examples/scripts/sets.txt
    file: PathBuf,
    /// The number of seeds, or a range such as 1..3, whose end is exclusive
    #[arg(long, default_value = "1", value_parser = seed_range)]
    seeds: Range<u64>,
    /// Write the timeline of the failing seed, or else of the last, to this file
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
}

impl ScriptCommand {
    /// The whole program `cargo simulate`.
    pub fn main() -> ExitCode {
        Self::parse().run()
    }

    /// Prints the transcript. Exits with 0 if all seeds pass, 1 if one fails, and 2 after a mistake.
    pub fn run(&self) -> ExitCode {
        match self.play_seeds() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(message) => {
                let _ = writeln!(io::stderr(), "error: {}", printable(&message));
                ExitCode::from(EXIT_INVALID)
            }
        }
    }

    fn play_seeds(&self) -> Result<bool, String> {
        let script = Script::parse(&self.file, &read(&self.file)?)?;
        if self
            .report
            .as_ref()
            .is_some_and(|it| is_same_file(it, &self.file))
        {
            return Err(
                "the report would overwrite the script; give `--report` another name".into(),
            );
        }
        // The exit code still tells the result if nobody reads the output.
        let print = |text: &str| drop(writeln!(io::stdout(), "{text}"));
        for seed in self.seeds.clone() {
            let (transcript, run) = player::play(&script, seed);
            let has_passed = run.message.is_empty();
            if seed == self.seeds.start || !has_passed {
                print(&transcript);
            }
            if has_passed && seed + 1 < self.seeds.end {
                continue;
            }
            let title = if has_passed {
                format!("Passed, with {}", describe(&self.seeds))
            } else {
                format!("Seed {seed} fails at {:.3} s", run.at.as_secs_f64())
            };
            match script.expectations() {
                _ if !has_passed => {}
                0 => print(NO_EXPECTATIONS),
                1 => print("Checked 1 expectation"),
                count => print(&format!("Checked {count} expectations")),
            }
            print(&title);
            if !has_passed {
                print(&run.message);
            }
            if let Some(path) = &self.report {
                fs::write(path, failure_page::html(&run, &title, ""))
                    .map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
            }
            return Ok(has_passed);
        }
        Ok(true)
    }
}

/// Parses a number of seeds, or a range of them.
pub fn seed_range(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text.split_once("..").unwrap_or(("0", text));
    let bounds = start.parse().ok().zip(end.parse().ok());
    let range = bounds
        .map(|(start, end)| start..end)
        .filter(|it| !it.is_empty());
    range.ok_or_else(|| {
        "expected an integer, 1 or more, or a range such as 1..3, whose end is exclusive".to_owned()
    })
}

fn describe(seeds: &Range<u64>) -> String {
    match seeds.end - seeds.start {
        1 => format!("seed {}", seeds.start),
        _ => format!("the seeds {seeds:?}"),
    }
}

fn read(file: &Path) -> Result<String, String> {
    let path = file.display();
    let unreadable = |error| format!("{path} cannot be read: {error}");
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|it| it.take(MAX_SCRIPT_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(unreadable)?;
    if bytes.len() > MAX_SCRIPT_BYTES {
        return Err(format!(
            "{path} has more than {MAX_SCRIPT_BYTES} bytes; split it, or write a scenario in Rust"
        ));
    }
    Ok(text::decode(&bytes).map_err(unreadable)?.into_owned())
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    one.canonicalize()
        .is_ok_and(|it| other.canonicalize().ok() == Some(it))
}
