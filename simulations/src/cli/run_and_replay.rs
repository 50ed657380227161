//! The `run` and `replay` subcommands: run one plan and print the results.

use headcount_simulations::checkers::Verdict;
use headcount_simulations::plan::Plan;
use headcount_simulations::report;
use headcount_simulations::trial::{Trial, WorldKind};

use super::ErrorMessage;
use super::args::{OutputArgs, ReplayArgs, RunArgs};
use super::plans::{COMMIT, check_writable, replay_command, save_plan, write_file};
use super::stdout::outln;

pub(super) fn run(args: &RunArgs) -> Result<bool, ErrorMessage> {
    let plan = args.selection.plan()?;
    let world = args.selection.world.into();
    let command = replay_command(&plan, args.selection.minutes, world);
    play(&plan, world, &command, &args.output)
}

pub(super) fn replay(args: &ReplayArgs) -> Result<bool, ErrorMessage> {
    let (plan, command) = args.selection.load_or_generate(args.file.as_deref())?;
    play(&plan, args.selection.world.into(), &command, &args.output)
}

fn play(
    plan: &Plan,
    world: WorldKind,
    command: &str,
    output: &OutputArgs,
) -> Result<bool, ErrorMessage> {
    output.report.as_deref().map_or(Ok(()), check_writable)?;
    if output.print {
        for step in &plan.steps {
            outln!(
                "{}  {}",
                report::format_time(step.at_ms),
                report::describe_step(&step.event)
            );
        }
    }
    if let Some(file) = &output.plan {
        save_plan(plan, file)?;
    }
    let trial = Trial::of(plan, world);
    if output.answers {
        print_replies(&trial);
    }
    for verdict in &trial.verdicts {
        outln!(
            "{:<9} {:<24}  {}",
            verdict.promise,
            format_result(verdict),
            verdict.words
        );
    }
    outln!("trace {:016x}", trial.trace_hash());
    if !trial.is_good() {
        outln!("\n{}", describe_failure(&trial, command));
    }
    if let Some(file) = &output.report {
        write_file(file, &report::html(&trial, command, COMMIT))?;
        outln!("report: {}", file.display());
    }
    match trial.broken().count() {
        0 => outln!("PASSED: no guarantee was violated"),
        count => outln!(
            "FAILED: {count} of {} guarantees were violated",
            trial.verdicts.len()
        ),
    }
    Ok(trial.is_good())
}

/// Formats a guarantee's result. A guarantee with no checked cases is reported as untested.
fn format_result(verdict: &Verdict) -> String {
    match (verdict.is_kept(), verdict.judged) {
        (true, 0) => "not exercised".to_owned(),
        (true, checked) => format!("held    {checked:>9} checks"),
        (false, checked) => format!("VIOLATED{checked:>9} checks"),
    }
}

/// Prints the clients' requests, replies and received events, ordered by the time of the reply or
/// event.
fn print_replies(trial: &Trial) {
    let Some(history) = &trial.history else {
        return;
    };
    let request = history.requests.iter().map(|request| {
        let (at, text) = report::describe_reply(request);
        (
            at,
            format!(
                "n{} client {} at {}: {text}",
                request.node,
                request.client,
                report::format_time(request.at)
            ),
        )
    });
    let received = history.events.iter().map(|received| {
        (
            received.at,
            format!(
                "n{} client {} receives on {}: {:?}",
                received.node, received.client, received.topic, received.event
            ),
        )
    });
    let mut lines: Vec<(u64, String)> = request.chain(received).collect();
    lines.sort_by_key(|(at, _)| *at);
    for (at, text) in lines {
        outln!("{}  {}", report::format_time(at), report::truncate(&text));
    }
}

/// The maximum number of violations printed for each guarantee. The HTML report lists more.
const MAX_PRINTED_VIOLATIONS: usize = 5;

/// Describes the violations and how to reproduce them.
pub(super) fn describe_failure(trial: &Trial, command: &str) -> String {
    let plan = &trial.plan;
    let mut lines = vec![format!(
        "{} seed {} violated a guarantee (commit {COMMIT}):",
        plan.scenario, plan.seed
    )];
    for verdict in trial.broken() {
        lines.push(format!("  {}: {}", verdict.promise, verdict.words));
        for violation in verdict.broken.iter().take(MAX_PRINTED_VIOLATIONS) {
            lines.push(format!(
                "    {}  {}",
                report::format_time(violation.at),
                violation.words
            ));
        }
        if verdict.broken.len() > MAX_PRINTED_VIOLATIONS {
            lines.push(format!(
                "    and {} more",
                verdict.broken.len() - MAX_PRINTED_VIOLATIONS
            ));
        }
    }
    let knobs = trial.knobs();
    if !knobs.is_empty() {
        lines.push(format!("  shrunk limits: {}", knobs.join(" ")));
    }
    lines.push(format!("  to reproduce: {command}"));
    lines.join("\n")
}
