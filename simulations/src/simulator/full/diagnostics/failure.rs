//! The failure of a run, and its report.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, thread};

use super::failure_page;
use super::timeline::Timeline;
use crate::simulator::full::seeds;

/// How many lines of each kind a terminal shows, unless one run is being replayed.
const PRINTED_LINES: usize = 15;

/// The environment variable with the file of a plan that explorations run instead of their seeds.
pub(crate) const PLAN_VARIABLE: &str = "HEADCOUNT_SIMULATION_PLAN";

/// The environment variable with the targets whose `DEBUG` lines the timeline shows.
pub(crate) const DEBUG_VARIABLE: &str = "HEADCOUNT_SIMULATION_DEBUG";

/// The cause of a run in which a blocking job has not returned.
pub(crate) const HANG: &str = "hang";

/// The panics of libraries whose cause is the simulation, each with its remedy.
const REMEDIES: [(&str, &str); 2] = [
    (
        "Unable to install global subscriber",
        "A simulation runs `main` many times in one process, so call `try_init().ok()` instead of \
         `init()`.",
    ),
    (
        "Cannot start a runtime from within a runtime",
        "A simulation runs your program on a runtime of its own, so give `main` the attribute \
         `#[cfg_attr(not(test), tokio::main)]`, and do not call `block_on`.",
    ),
];

#[derive(Debug)]
pub(crate) struct FailedRun {
    pub(crate) seed: u64,
    pub(crate) at: Duration,
    /// Equal for runs that fail in the same way: the location of a panic, or a kind of error.
    pub(crate) cause: String,
    pub(crate) message: String,
    pub(crate) timeline: Timeline,
}

impl FailedRun {
    pub(crate) fn timeline_text(&self) -> String {
        self.timeline.to_text(if is_replay() {
            usize::MAX
        } else {
            PRINTED_LINES
        })
    }

    /// Writes the HTML page, and returns a line that says where it is.
    pub(crate) fn save_page(&self, command: &str) -> String {
        let title = format!("Seed {} fails at {:.3} s", self.seed, self.at.as_secs_f64());
        match save(
            self.seed,
            "html",
            &failure_page::html(self, &title, command),
        ) {
            Ok(path) => format!("report: {}", path.display()),
            Err(error) => error,
        }
    }
}

/// Adds what to do to the message of a failure, if its cause is known.
pub(crate) fn with_remedy(message: &str) -> String {
    // tokio's own advice cannot be followed here.
    let message = message.replace(
        "Call `enable_io` on the runtime builder to enable IO.",
        "In a simulation, use `headcount_simulations::net` instead of `tokio::net`, and \
         `headcount_simulations::signal` instead of `tokio::signal`.",
    );
    match REMEDIES.iter().find(|(panic, _)| message.contains(panic)) {
        Some((_, remedy)) => format!("{message}\n{remedy}"),
        None => message,
    }
}

/// Whether the environment selects a single run.
pub(crate) fn is_replay() -> bool {
    env::var_os(PLAN_VARIABLE).is_some()
        || seeds::from_env().is_some_and(|it| it.end - it.start == 1)
}

/// Writes a file below cargo's target directory, or else the temporary one.
pub(crate) fn save(seed: u64, extension: &str, contents: &str) -> Result<PathBuf, String> {
    let program = env::current_exe().unwrap_or_default();
    let target = program
        .ancestors()
        .find(|it| it.ends_with("target") || it.join("CACHEDIR.TAG").exists());
    let directory = target
        .map_or_else(env::temp_dir, Path::to_owned)
        .join("simulations");
    let name = test_name().map_or_else(|| "seed".to_owned(), |it| it.replace("::", "."));
    let path = directory.join(format!("{name}-{seed}.{extension}"));
    match fs::create_dir_all(&directory).and_then(|()| fs::write(&path, contents)) {
        Ok(()) => Ok(path),
        Err(error) => Err(format!("{} cannot be written: {error}", path.display())),
    }
}

/// The name of the `#[test]` that runs on this thread, if any.
pub(crate) fn test_name() -> Option<String> {
    let program = env::current_exe().ok()?;
    // Cargo appends a hash to the name of a test program.
    let (_, hash) = program.file_stem()?.to_str()?.rsplit_once('-')?;
    let name = thread::current().name()?.to_owned();
    let is_path = name
        .chars()
        .all(|it| it.is_alphanumeric() || "_:".contains(it));
    (hash.len() == 16 && is_path && name != "main").then_some(name)
}

/// The shell command that runs the current test or program again, with a variable set, and with the
/// same offset.
pub(crate) fn replay_command(variable: &str, value: &str) -> String {
    let offset = Some(seeds::offset()).filter(|it| *it != 0);
    let offset = offset.map(|it| (seeds::OFFSET_VARIABLE, it.to_string()));
    let variables = [(variable, value.to_owned())].into_iter().chain(offset);
    variables.fold(current_command(), |command, (variable, value)| {
        if is_powershell() {
            let value = value.replace('\'', "''");
            format!("$env:{variable}='{value}'; {command}; $env:{variable}=$null")
        } else {
            format!("{variable}={} {command}", quote(&value))
        }
    })
}

fn current_command() -> String {
    let mut command = match (test_name(), env::var("CARGO_PKG_NAME")) {
        (Some(test), Ok(package)) => format!("cargo test -p {package} {test}"),
        (Some(test), Err(_)) => format!("cargo test {test}"),
        (None, _) => env::args_os()
            .map(|it| quote(&it.to_string_lossy()))
            .collect::<Vec<_>>()
            .join(" "),
    };
    let runs_ignored = env::args_os().any(|it| it == "--ignored" || it == "--include-ignored");
    if runs_ignored && test_name().is_some() {
        command.push_str(" -- --include-ignored");
    }
    if is_powershell() {
        command.insert_str(0, "& ");
    }
    command
}

/// Whether commands are printed for PowerShell. Git Bash sets `MSYSTEM`.
fn is_powershell() -> bool {
    cfg!(windows) && env::var_os("MSYSTEM").is_none()
}

fn quote(word: &str) -> String {
    if word
        .chars()
        .all(|it| it.is_alphanumeric() || "/._-".contains(it))
    {
        word.to_owned()
    } else if is_powershell() {
        format!("'{}'", word.replace('\'', "''"))
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
