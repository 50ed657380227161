//! The harness for one `headcount node` process: started with flags, driven through standard input,
//! killed on drop.
//!
//! Replies have no length prefix and pub/sub messages may be interleaved, so each command is
//! followed by a `PING` with a unique marker, whose echo ends the reply. A failing test prints the
//! log of each of its processes.
//!
//! A node's timers are long, so that a busy machine does not look like a fault. A test shortens only
//! the timer that it tests.

use std::collections::{BTreeMap, VecDeque};
use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use cluster_harness::ports::free_port;
use cluster_harness::wait::{HUNG_AFTER, blocking_poll};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use crate::watchdog::Watched as _;

/// The timeout of every wait. It is generous because test machines are sometimes slow.
pub const PATIENCE: Duration = HUNG_AFTER;

/// The timers of a cluster node, by setting. `detection_time` and `script_timeout` are at their maximum.
const LONG_TIMERS: [(&str, &str); 7] = [
    ("detection_time", "20s"),
    ("join_timeout", "1m"),
    ("client_grace", "10m"),
    ("limits.home_wait", "1m"),
    ("limits.subscribe_wait", "1m"),
    ("resp.script_timeout", "10s"),
    ("resp.liveness_timeout", "1h"),
];

/// How a process is started.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The node's name.
    pub name: String,
    /// Its listen address.
    pub address: String,
    /// Its timers, by setting. They are passed as variables, which override a file but not a flag.
    pub timers: BTreeMap<&'static str, &'static str>,
    cluster: String,
    seeds: Vec<String>,
    redis: Option<String>,
    flags: Vec<String>,
    /// The path of a different `headcount` binary.
    binary: Option<PathBuf>,
}

impl Plan {
    /// A node with a free address, long timers and no seeds.
    pub fn new(name: &str) -> Self {
        let address = free_address();
        let (cluster, seeds) = ("test".to_owned(), Vec::new());
        Self {
            name: name.to_owned(),
            address,
            timers: LONG_TIMERS.into(),
            cluster,
            seeds,
            redis: None,
            flags: Vec::new(),
            binary: None,
        }
    }

    /// A node with the Redis backend, which would warn of a cluster's timers.
    pub fn over(name: &str, url: &str) -> Self {
        Self {
            redis: Some(url.to_owned()),
            ..Self::new(name).default_timers()
        }
    }

    /// Adds the addresses of other plans as seeds.
    #[must_use]
    pub fn seeds<'a>(mut self, others: impl IntoIterator<Item = &'a Plan>) -> Self {
        self.seeds
            .extend(others.into_iter().map(|plan| plan.address.clone()));
        self
    }

    /// Removes all seeds.
    #[must_use]
    pub fn without_seeds(self) -> Self {
        Self {
            seeds: Vec::new(),
            ..self
        }
    }

    /// Sets the cluster name.
    #[must_use]
    pub fn cluster(mut self, cluster: &str) -> Self {
        cluster.clone_into(&mut self.cluster);
        self
    }

    /// Appends flags.
    #[must_use]
    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.flags
            .extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Sets one timer, such as `detection_time`.
    #[must_use]
    pub fn timer(mut self, setting: &'static str, duration: &'static str) -> Self {
        self.timers.insert(setting, duration);
        self
    }

    /// Leaves all timers at the product's defaults.
    #[must_use]
    pub fn default_timers(mut self) -> Self {
        self.timers.clear();
        self
    }

    /// Uses a different `headcount` binary, with its default timers: an old release refuses the
    /// settings that it does not know.
    #[must_use]
    pub fn binary(mut self, program: PathBuf) -> Self {
        self.binary = Some(program);
        self.default_timers()
    }

    /// Starts the process and does not wait for anything.
    pub fn spawn(&self) -> Node {
        Node::spawn(self.clone(), self.command())
    }

    /// The command that starts the process.
    pub fn command(&self) -> Command {
        let mut command = self
            .binary
            .as_ref()
            .map_or_else(program, |path| without_settings(Command::new(path)));
        command.args(["node", "--name", &self.name]);
        match &self.redis {
            Some(url) => command.args(["--backend", url]),
            None => command.args(["--listen", &self.address, "--cluster", &self.cluster]),
        };
        if !self.seeds.is_empty() {
            command.args(["--seeds", &self.seeds.join(",")]);
        }
        command.args(&self.flags);
        set_timers(&mut command, self.timers.clone());
        command
    }

    /// Starts the process and waits until it is ready.
    pub fn start(&self) -> Node {
        let mut node = self.spawn();
        node.ready();
        node
    }
}

/// Plans in which every node has all the others as seeds.
pub fn plans<const N: usize>(names: [&str; N]) -> [Plan; N] {
    let bare = names.map(Plan::new);
    bare.clone().map(|plan| {
        let others: Vec<&Plan> = bare
            .iter()
            .filter(|other| other.name != plan.name)
            .collect();
        plan.clone().seeds(others)
    })
}

/// Starts nodes and waits until all are ready and linked, and see each other as Up.
pub fn cluster<const N: usize>(names: [&str; N]) -> [Node; N] {
    cluster_with(names, |plan| plan)
}

/// Like [`cluster`], with a change to each plan.
pub fn cluster_with<const N: usize>(names: [&str; N], change: impl Fn(Plan) -> Plan) -> [Node; N] {
    let mut nodes = plans(names).map(|plan| change(plan).spawn());
    for node in &mut nodes {
        node.ready();
    }
    for node in &mut nodes {
        for name in names {
            node.eventually("MEMBERS", &format!("{name} is up"), |lines| {
                state_of(lines, name) == Some("up")
            });
        }
        node.eventually("MEMBERS", "all are linked", |lines| {
            lines
                .iter()
                .filter(|line| line.contains(" linked "))
                .count()
                == N - 1
        });
    }
    nodes
}

/// A command for the `headcount` binary, with all `HEADCOUNT_*` variables removed.
pub fn program() -> Command {
    without_settings(Command::new(program_path()))
}

/// Like [`program`], with the long timers of a [`Plan`], for a command that joins a cluster.
pub fn patient_program() -> Command {
    let mut command = program();
    set_timers(&mut command, LONG_TIMERS.into());
    command
}

fn set_timers(command: &mut Command, timers: BTreeMap<&str, &str>) {
    for (setting, duration) in timers {
        let name = setting.replace('.', "_").to_uppercase();
        command.env(format!("HEADCOUNT_{name}"), duration);
    }
}

/// Cargo passes the path to the tests that it runs. Without cargo, the binary is found beside the
/// directory `build`, which holds the running test.
fn program_path() -> PathBuf {
    if let Some(path) = env::var_os("CARGO_BIN_EXE_headcount") {
        return path.into();
    }
    let test = env::current_exe().unwrap();
    let build = test.ancestors().find(|it| it.ends_with("build")).unwrap();
    let path = build.with_file_name("headcount");
    path.with_extension(env::consts::EXE_EXTENSION)
}

fn without_settings(mut command: Command) -> Command {
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("HEADCOUNT_") {
            command.env_remove(name);
        }
    }
    command
}

/// A node's state in the output of `MEMBERS`. Of two incarnations, the later one counts.
pub fn state_of<'a>(lines: &'a [String], name: &str) -> Option<&'a str> {
    let line = lines
        .iter()
        .rfind(|line| line.split_whitespace().next() == Some(name))?;
    line.split_whitespace().nth(2)
}

/// A running process.
#[derive(Debug)]
pub struct Node {
    /// How it was started.
    pub plan: Plan,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: Receiver<String>,
    /// A file and not a pipe, so that it has all that the process logged before its last reply.
    log: tempfile::NamedTempFile,
    /// The working directory unless the command has one, so that no process loads what another has kept.
    _directory: tempfile::TempDir,
    /// Pub/sub messages that arrived between replies.
    messages: VecDeque<String>,
    commands_sent: u64,
}

impl Node {
    /// Starts a command, which may differ from the plan's own.
    pub fn spawn(plan: Plan, mut command: Command) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let directory = tempfile::tempdir().unwrap();
        if command.get_current_dir().is_none() {
            command.current_dir(&directory);
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.reopen().unwrap());
        let mut child = command.ending_with_this_process().spawn().unwrap();
        let (lines, stdout) = channel();
        let out = BufReader::new(child.stdout.take().unwrap());
        thread::spawn(move || {
            out.lines()
                .map_while(Result::ok)
                .try_for_each(|line| lines.send(line))
        });
        let stdin = child.stdin.take();
        Self {
            plan,
            child,
            stdin,
            stdout,
            log,
            _directory: directory,
            messages: VecDeque::new(),
            commands_sent: 0,
        }
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the `ready` line and returns it.
    pub fn ready(&mut self) -> String {
        let line = self.next_line();
        assert!(
            line.starts_with("ready "),
            "{line:?} is not a ready line\n{}",
            self.labelled_log()
        );
        line
    }

    /// Sends a command and returns the lines of its reply.
    pub fn ask(&mut self, command: &str) -> Vec<String> {
        self.commands_sent += 1;
        let end = format!("end-{}", self.commands_sent);
        self.send(&format!("{command}\nPING {end}\n"));
        let end = format!("{end:?}");
        let mut reply = Vec::new();
        loop {
            let line = self.next_line();
            if line == end {
                return reply;
            }
            if ["message ", "pmessage ", "gap "]
                .iter()
                .any(|kind| line.starts_with(kind))
            {
                self.messages.push_back(line);
            } else {
                reply.push(line);
            }
        }
    }

    /// Repeats a command until its reply satisfies the predicate.
    pub fn eventually(
        &mut self,
        command: &str,
        what: &str,
        predicate: impl Fn(&[String]) -> bool,
    ) -> Vec<String> {
        let mut reply = Vec::new();
        let is_satisfied = blocking_poll(|| {
            reply = self.ask(command);
            predicate(&reply)
        });
        assert!(
            is_satisfied,
            "{}: timed out waiting for: {what}; {command} returned {reply:#?}\n{}",
            self.plan.name,
            self.labelled_log()
        );
        reply
    }

    /// Repeats a command until its reply consists of these values, in any order.
    pub fn eventually_shows(&mut self, command: &str, expected: &[&str]) {
        let mut sorted: Vec<&str> = expected.to_vec();
        sorted.sort_unstable();
        self.eventually(command, &format!("shows {sorted:?}"), |lines| {
            values(lines) == sorted
        });
    }

    /// Returns the next pub/sub message, or else the next line of output.
    pub fn message(&mut self) -> String {
        match self.messages.pop_front() {
            Some(message) => message,
            None => self.next_line(),
        }
    }

    /// Writes to standard input.
    pub fn send(&mut self, text: &str) {
        let stdin = self
            .stdin
            .as_mut()
            .expect("standard input was not closed by the test");
        if let Err(reason) = stdin
            .write_all(text.as_bytes())
            .and_then(|()| stdin.flush())
        {
            panic!(
                "cannot write to {}: {reason}\n{}",
                self.plan.name,
                self.labelled_log()
            );
        }
    }

    /// Closes standard input.
    pub fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Pauses the process with SIGSTOP, and returns once all its threads have stopped.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let stopped = waitpid(Some(Pid::from_child(&self.child)), WaitOptions::UNTRACED).unwrap();
        assert!(
            stopped.is_some_and(|(_, status)| status.stopped()),
            "{} has exited\n{}",
            self.plan.name,
            self.labelled_log()
        );
    }

    /// Kills the process with SIGKILL, and returns the plan for restarting it.
    pub fn kill(mut self) -> Plan {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.plan.clone()
    }

    /// Whether the process still runs.
    pub fn still_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Waits until the process exits and its log is complete.
    pub fn exit(&mut self) -> ExitStatus {
        assert!(
            blocking_poll(|| !self.still_running()),
            "{} did not exit\n{}",
            self.plan.name,
            self.labelled_log()
        );
        self.child.wait().unwrap()
    }

    /// Waits until the log contains `text`.
    pub fn logs(&self, text: &str) {
        assert!(
            blocking_poll(|| self.log().contains(text)),
            "{} never logged {text:?}\n{}",
            self.plan.name,
            self.labelled_log()
        );
    }

    /// The listen address.
    pub fn address(&self) -> &str {
        &self.plan.address
    }

    /// The standard error output so far.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap()).into_owned()
    }

    /// The log lines that contain `text`, without one that the process is still writing.
    pub fn log_lines(&self, text: &str) -> Vec<String> {
        let log = self.log();
        let complete = log.rfind('\n').map_or(0, |at| at + 1);
        log[..complete]
            .lines()
            .filter(|line| line.contains(text))
            .map(str::to_owned)
            .collect()
    }

    /// The error message of an exited process: its log from `error:` onwards.
    pub fn error(&self) -> String {
        let log = self.log();
        let at = log
            .find("error: ")
            .unwrap_or_else(|| panic!("no error was logged\n{}", self.labelled_log()));
        log[at..].to_owned()
    }

    fn next_line(&mut self) -> String {
        match self.stdout.recv_timeout(PATIENCE) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => panic!(
                "{} printed nothing\n{}",
                self.plan.name,
                self.labelled_log()
            ),
            Err(RecvTimeoutError::Disconnected) => {
                panic!("{} has exited\n{}", self.plan.name, self.labelled_log())
            }
        }
    }

    fn labelled_log(&self) -> String {
        format!("log of {}:\n{}", self.plan.name, self.log())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            eprintln!("{}", self.labelled_log());
        }
    }
}

/// The values of a reply without their indices, sorted because sets and hashes are unordered.
pub fn values(lines: &[String]) -> Vec<&str> {
    let value = |line: &'_ str| -> Option<usize> {
        let (index, _) = line.split_once(") ")?;
        index
            .trim_start()
            .parse::<u32>()
            .is_ok()
            .then_some(index.len() + 2)
    };
    let mut values: Vec<&str> = lines
        .iter()
        .map(|line| &line[value(line).unwrap_or(0)..])
        .collect();
    values.sort_unstable();
    values
}

/// An address that nothing listens on, neither by TCP nor by UDP.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
