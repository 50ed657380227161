//! Runs a script, such as those in `examples/scripts/`. `cargo simulate FILE` is an alias for this
//! example, which shares the demo's build.

use std::process::ExitCode;

use headcount_simulations::script::ScriptCommand;

fn main() -> ExitCode {
    ScriptCommand::main()
}
