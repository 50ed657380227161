//! Logging to stderr.
//!
//! A plain log level such as `debug` applies only to headcount's crates: other crates then log at
//! most warnings and errors. Standard output is reserved for the console.

mod writer;

use std::io::IsTerminal as _;

#[cfg(feature = "http")]
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

pub(crate) use writer::LogWriter;

use crate::args::CliCommand;

/// Starts logging to `lines` at `level`, or at the subcommand's default level.
///
/// # Errors
/// A message if `level` is invalid.
pub(crate) fn start(
    level: Option<&str>,
    command: &CliCommand,
    lines: &LogWriter,
) -> Result<(), String> {
    let level = level.unwrap_or(match command {
        CliCommand::Node(_) => "info",
        // These subcommands report their own results.
        CliCommand::Import(_)
        | CliCommand::Export(_)
        | CliCommand::Backup(_)
        | CliCommand::Restore(_)
        | CliCommand::Doctor(_)
        | CliCommand::Emit(_)
        | CliCommand::Ask(_)
        | CliCommand::Simulate { .. }
        | CliCommand::Keygen => "warn",
        // The demo narrates its own events, including the faults that would cause warnings.
        CliCommand::Demo(_) => "error",
    });
    let lines = lines.clone();
    let to_stderr = tracing_subscriber::fmt::layer()
        .with_writer(move || lines.clone())
        .with_ansi(std::io::stderr().is_terminal())
        // Internal errors are reported with `eprintln!`, which panics if stderr is closed.
        .log_internal_errors(false)
        .with_filter(filter(level)?);
    let log = tracing_subscriber::registry().with(to_stderr);
    #[cfg(feature = "http")]
    let log = log.with(headcount::LastWarnings.with_filter(LevelFilter::WARN));
    log.init();
    Ok(())
}

fn filter(level: &str) -> Result<EnvFilter, String> {
    let directives = match level.to_ascii_lowercase().as_str() {
        "off" => "off".to_owned(),
        "error" => "error".to_owned(),
        word @ ("warn" | "info" | "debug" | "trace") => format!("warn,headcount={word}"),
        // Any other single word would be parsed as a module name, which would silence the log.
        _ if !level.contains('=') => return Err(invalid_level(level)),
        _ => level.to_owned(),
    };
    EnvFilter::builder()
        .parse(directives)
        .map_err(|_| invalid_level(level))
}

fn invalid_level(level: &str) -> String {
    let level: String = level.chars().take(64).collect();
    format!(
        "invalid log level {level:?} (from --log or HEADCOUNT_LOG); use error, warn, info, debug, \
         trace, off, or directives such as warn,headcount=debug"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_level_applies_only_to_headcount_crates() {
        assert_eq!(filter("DEBUG").unwrap().to_string(), "headcount=debug,warn");
        assert_eq!(
            filter("headcount_cluster=trace").unwrap().to_string(),
            "headcount_cluster=trace"
        );
    }

    #[test]
    fn a_misspelled_level_is_rejected_instead_of_parsed_as_a_module() {
        for bad in ["verbose", "", "a=b=c", "headcount=loud"] {
            assert!(filter(bad).is_err(), "{bad}");
        }
    }
}
