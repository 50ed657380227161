//! The harness for operators' tasks: persistent nodes with Redis and HTTP ports, and the CLI's tools.

use std::path::PathBuf;
use std::process::Stdio;

use crate::membership::keys::with_config;
use crate::monitoring::http::get;
use crate::process::{Node, Plan, free_address, plans, program};
use crate::wait::blocking_until;
use crate::wire::Client;

pub(crate) const PRIMARY: &str = "resp.mode = 'primary'";
/// As in the recipes. Unlike automatic voters, these are awaited after they have been killed.
pub(crate) const FIXED_VOTERS: &str = "resp.mode = 'primary'\nvoters = ['a', 'b', 'c']";

pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) redis: String,
    http: String,
    directory: tempfile::TempDir,
}

/// Starts a node for each text of settings, named `a`, `b` and `c`, and waits until all are linked.
pub(crate) fn servers<const N: usize>(settings: [&str; N]) -> [Server; N] {
    let plans: [Plan; N] = plans(std::array::from_fn(|n| ["a", "b", "c"][n]));
    let mut servers = std::array::from_fn(|n| {
        Server::spawn(
            plans[n].clone(),
            &format!("cluster_size = {N}\n{}", settings[n]),
        )
    });
    for server in &mut servers {
        server.node.ready();
        server.until_metric(&format!("headcount_links {}", N - 1));
        server.until_reply("SET missing 1 XX", "$-1");
    }
    servers
}

impl Server {
    pub(crate) fn spawn(plan: Plan, settings: &str) -> Self {
        let (redis, http, directory) =
            (free_address(), free_address(), tempfile::tempdir().unwrap());
        let settings = format!(
            "cluster = 'test'\ndata_dir = '{}'\nhttp = '{http}'\nresp.listen = '{redis}'\n{settings}",
            directory.path().display()
        );
        let node = with_config(plan, &settings, &directory).spawn();
        node.logs("listening for Redis clients on");
        Self {
            node,
            redis,
            http,
            directory,
        }
    }

    pub(crate) fn crash(&mut self) {
        self.node.signal(rustix::process::Signal::KILL);
        self.node.exit();
    }

    pub(crate) fn restart(&mut self) {
        self.node = self.node.plan.start();
    }

    /// A path in its `data_dir`, which is also the working directory of its tools.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.redis.parse().unwrap())
    }

    pub(crate) fn call(&self, command: &str) -> String {
        self.connect().call(command)
    }

    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        get(&self.http, path, "")
    }

    #[track_caller]
    pub(crate) fn until_reply(&self, command: &str, expected: &str) {
        blocking_until(&format!("{command} returns {expected}"), || {
            self.call(command) == expected
        });
    }

    #[track_caller]
    pub(crate) fn until_metric(&self, line: &str) {
        blocking_until(line, || self.get("/metrics").1.lines().any(|it| it == line));
    }

    /// The value of a series that is a whole number.
    pub(crate) fn metric(&self, series: &str) -> u64 {
        value_of(series, &self.get("/metrics").1)
    }

    /// How many durations in a histogram exceed the bound of a bucket.
    pub(crate) fn slower_than(&self, histogram: &str, seconds: &str) -> u64 {
        let text = self.get("/metrics").1;
        let [all, faster] = ["+Inf", seconds].map(|bound| {
            let series = format!("headcount_{histogram}_duration_seconds_bucket{{le={bound:?}}}");
            value_of(&series, &text)
        });
        all - faster
    }

    /// Runs the CLI with this node's configuration file. Returns whether it succeeded, and all output.
    pub(crate) fn try_tool(&self, line: &str) -> (bool, String) {
        let mut command = program();
        command
            .args(line.split(' '))
            .args(["--config", &format!("{}.toml", self.node.plan.name)]);
        command
            .env("HEADCOUNT_SEEDS", self.node.address())
            .current_dir(&self.directory);
        let output = command.stdin(Stdio::null()).output().unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    #[track_caller]
    pub(crate) fn tool_succeeds(&self, line: &str, expected: &str) {
        let (is_ok, output) = self.try_tool(line);
        assert!(is_ok && output.contains(expected), "{line}: {output}");
    }

    #[track_caller]
    pub(crate) fn tool_fails(&self, line: &str, expected: &str) {
        let (is_ok, output) = self.try_tool(line);
        assert!(!is_ok && output.contains(expected), "{line}: {output}");
    }

    /// Repeats `headcount doctor` until its output contains the text, and checks its exit code.
    #[track_caller]
    pub(crate) fn until_diagnosed(&self, expected: &str) {
        let mut last = (false, String::new());
        let is_found = crate::wait::blocking_poll(|| {
            last = self.try_tool(&format!("doctor {}", self.node.address()));
            last.1.contains(expected)
        });
        assert!(
            is_found && last.0 == (expected == "no problems"),
            "{expected}: {}",
            last.1
        );
    }
}

fn value_of(series: &str, metrics: &str) -> u64 {
    let value = metrics
        .lines()
        .find_map(|it| it.strip_prefix(series)?.strip_prefix(' '));
    value
        .unwrap_or_else(|| panic!("{series} in {metrics}"))
        .parse()
        .unwrap()
}
