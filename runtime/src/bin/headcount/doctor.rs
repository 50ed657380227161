//! `headcount doctor`: checks a configuration, or a running cluster.

use std::io::Write as _;
use std::process::ExitCode;

use headcount::RemoteConsole;
use headcount::config::{Interface, Layers};
use headcount::doctor::check_config;

use crate::args::{ClusterFlags, DoctorArgs};
use crate::node::{CliError, client_layers, failure, layers};

pub(crate) async fn run(args: DoctorArgs) -> Result<ExitCode, CliError> {
    let flags = ClusterFlags {
        config: args.config,
        cluster: args.cluster,
        ..ClusterFlags::default()
    };
    let config = match args.nodes {
        Some(_) => client_layers(&flags).and_then(Layers::finish),
        None => layers(&flags).and_then(|it| it.finish_for_start(Interface::Cli)),
    };
    let diagnosis = match (args.nodes, &flags.config) {
        (None, Some(file)) => check_config(
            format!("checked {}, not the running cluster", file.display()),
            config,
        ),
        (None, None)
            if config
                .as_ref()
                .is_ok_and(|it| *it == headcount::Config::default()) =>
        {
            return Err(failure(
                "give the address of a running node, such as 127.0.0.1:7946, or --config FILE",
            ));
        }
        (None, None) => check_config(
            "checked the HEADCOUNT_* variables, not the running cluster".to_owned(),
            config,
        ),
        (Some(nodes), _) => {
            let config = config.map_err(failure)?;
            let key = config.keys_in_use().map_err(failure)?.into_iter().next();
            let nodes: Vec<&str> = nodes.split(',').map(str::trim).collect();
            let console = RemoteConsole::connect(&config.cluster, key, nodes).await.map_err(|error| {
                failure(format!("{error}\nGive the `listen` address of a running node, and its --config for the cluster's name and key"))
            })?;
            console.diagnose().await.map_err(failure)?
        }
    };
    // The exit code reports the result even if standard output is closed.
    let _ = write!(std::io::stdout(), "{diagnosis}");
    Ok(ExitCode::from(u8::from(diagnosis.problems() > 0)))
}
