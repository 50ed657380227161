//! The `shrink` subcommand: minimizes a plan that violates a guarantee.

use headcount_simulations::plan::Plan;
use headcount_simulations::report;
use headcount_simulations::shrinking;
use headcount_simulations::trial::{Trial, WorldKind};
use indicatif::ProgressBar;

use super::ErrorMessage;
use super::args::ShrinkArgs;
use super::plans::{check_writable, executable_name, save_plan};
use super::stdout::outln;

pub(super) fn run(args: &ShrinkArgs) -> Result<bool, ErrorMessage> {
    let (plan, _) = args.selection.load_or_generate(args.file.as_deref())?;
    let world: WorldKind = args.selection.world.into();
    let Some(guarantee) = Trial::of(&plan, world)
        .broken()
        .map(|verdict| verdict.promise)
        .next()
    else {
        return Err("the plan violates no guarantee, so there is nothing to shrink".to_owned());
    };
    check_writable(&args.output)?;
    outln!("{guarantee} is violated by {}", describe_size(&plan));
    let bar = ProgressBar::new(args.tries as u64);
    let small = shrinking::shrink(&plan, args.tries, &mut |candidate: &Plan| {
        bar.inc(1);
        Trial::of(candidate, world).breaks(guarantee)
    });
    bar.finish_and_clear();
    save_plan(&small, &args.output)?;
    outln!("and still by {}", describe_size(&small));
    for step in &small.steps {
        outln!(
            "  {}  {}",
            report::format_time(step.at_ms),
            report::describe_step(&step.event)
        );
    }
    outln!(
        "to reproduce: {} replay {} --world {world}",
        executable_name(),
        args.output.display()
    );
    Ok(true)
}

fn describe_size(plan: &Plan) -> String {
    format!(
        "{} nodes, {} steps, {}",
        plan.nodes,
        plan.steps.len(),
        report::format_time(plan.storm_ms)
    )
}
