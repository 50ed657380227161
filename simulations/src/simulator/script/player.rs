//! One run of a script, and its transcript.
//!
//! A step does exactly what its line says, or fails. The common faults therefore go straight to the
//! world: the operator of explorations would skip an unsafe crash.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use headcount::console::request::ConsoleRequest;
use headcount::console::subscriptions::{ConsoleSubscriptions, LineSink};
use headcount::console::{execute, reply};
use headcount::{ClusterPresence, Command, Reply};
use parking_lot::Mutex;

use super::parser::{
    ExpectedEvent, ExpectedReply, MAX_DURATION, NodeAction, ProcessAction, Script, Step,
};
use super::words;
use crate::shared::plan::Disruption;
use crate::simulator::exploration::operator::Operator;
use crate::simulator::exploration::phases::OPERATOR_INTERVAL;
use crate::simulator::full::World;
use crate::simulator::full::diagnostics::call_log::mentions;
use crate::simulator::full::diagnostics::failure::FailedRun;
use crate::simulator::full::diagnostics::timeline::{EntryKind, printable};

/// How long a command, a start or a stop may take.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a deploy may take.
const OPERATION_TIMEOUT: Duration = Duration::from_mins(5);

/// How often `within` repeats a command.
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);

/// The transcript shows this much of a reply or a message.
const MAX_SHOWN_CHARS: usize = 8192;

/// How long `receives nothing` waits for messages that are still on their way.
const TIME_IN_FLIGHT: Duration = Duration::from_secs(1);

const WITHIN_ADVICE: &str = "To wait for another node's change, begin the line with `within 5s`";

const ERROR_PREFIX: &str = "(error)";

/// Why a step has failed.
type StepResult<T = ()> = Result<T, String>;

type Subscriptions = ConsoleSubscriptions<ClusterPresence, Inbox>;

struct Player<'a> {
    world: &'a mut World,
    transcript: &'a mut String,
    operator: Operator,
    operator_due_at: Duration,
    /// One for each node.
    consoles: Vec<Console>,
}

/// The console of one process.
#[derive(Default)]
struct Console {
    /// The number of that process on its machine.
    start: u64,
    subscriptions: Option<Subscriptions>,
    inbox: Inbox,
    /// The events that no line has expected.
    unmatched: Vec<String>,
    /// How many of them came before the last expected one.
    skipped: usize,
}

/// The events that are not in the transcript yet.
#[derive(Debug, Clone, Default)]
struct Inbox(Arc<Mutex<Vec<String>>>);

impl LineSink for Inbox {
    async fn write_lines(&self, text: String) {
        self.0.lock().push(text.trim_end().to_owned());
    }
}

/// Returns the transcript and the run, whose message is empty if it has passed.
pub(super) fn play(script: &Script, seed: u64) -> (String, FailedRun) {
    let mut transcript = String::new();
    let outcome = script.simulation.clone().seed(seed).execute(|world| {
        let mut player = Player {
            consoles: world.machines.iter().map(|_| Console::default()).collect(),
            world,
            transcript: &mut transcript,
            operator: Operator::default(),
            operator_due_at: Duration::ZERO,
        };
        let message = player.play(script).err().unwrap_or_default();
        world.take_failed_run(String::new(), message)
    });
    (transcript, outcome.unwrap_or_else(|(run, _)| *run))
}

impl Player<'_> {
    fn play(&mut self, script: &Script) -> StepResult {
        let first = script.lines.iter().find_map(|it| it.step.as_ref());
        if !matches!(first, Some(Step::Process(ProcessAction::Start, _))) {
            let all: Vec<usize> = (0..self.consoles.len()).collect();
            self.start(&all)
                .map_err(|it| format!("{}: {it}", script.file))?;
        }
        for line in &script.lines {
            let text = printable(&line.text);
            let Some(step) = &line.step else {
                let _ = writeln!(self.transcript, "{}", format!("{:12}{text}", "").trim_end());
                continue;
            };
            self.print(&text);
            self.step(step, &line.text).map_err(|reason| {
                format!("{}, line {}: {text}\n{reason}", script.file, line.number)
            })?;
        }
        Ok(())
    }

    fn step(&mut self, step: &Step, text: &str) -> StepResult {
        match step {
            Step::Wait(duration) => _ = self.wait(*duration, |_| false)?,
            Step::Process(ProcessAction::Start, nodes) => self.start(nodes)?,
            Step::Process(action, nodes) => {
                for node in nodes {
                    self.change_process(*action, *node)?;
                }
            }
            Step::Partition(sides) => self.partition(sides),
            Step::Heal => self.world.heal(),
            Step::Fault(Disruption::Faults(faults)) => {
                for fault in faults {
                    self.apply(&Disruption::from(*fault))?;
                }
            }
            Step::Fault(disruption) => self.apply(disruption)?,
            Step::Node {
                node,
                action: NodeAction::Command(request, expected),
                within,
            } => self.command(*node, text, request, expected.as_ref(), *within)?,
            Step::Node {
                node,
                action: NodeAction::Receives(expected),
                within,
            } => self.receive(*node, expected, *within)?,
        }
        Ok(())
    }

    fn start(&mut self, nodes: &[usize]) -> StepResult {
        if let Some(node) = nodes.iter().find(|it| !self.world.boot_machine(**it)) {
            return Err(format!(
                "n{node} is already running. All nodes start by themselves, unless the first step is `start`"
            ));
        }
        let unready = |it: &Self| {
            nodes
                .iter()
                .copied()
                .find(|node| !it.world.is_ready(&name(*node)))
        };
        self.wait(STEP_TIMEOUT, |it| unready(it).is_none())?;
        unready(self).map_or(Ok(()), |node| {
            Err(format!(
                "n{node} is not ready after {STEP_TIMEOUT:?}. If it waits for other nodes, start them in the same line"
            ))
        })
    }

    fn change_process(&mut self, action: ProcessAction, node: usize) -> StepResult {
        let is_paused = self.world.fabric.is_paused(node);
        if action == ProcessAction::Resume && !is_paused {
            return Err(format!("n{node} is not paused"));
        }
        if !is_paused || matches!(action, ProcessAction::Pause | ProcessAction::Leave) {
            self.check_running(node)?;
        }
        match action {
            ProcessAction::Start => self.start(&[node])?,
            ProcessAction::Crash => self.world.crash(&name(node)),
            ProcessAction::Leave => drop(self.world.leave(&name(node))),
            ProcessAction::Pause => self.world.pause(&name(node)),
            ProcessAction::Resume => self.world.resume(&name(node)),
        }
        Ok(())
    }

    fn partition(&mut self, sides: &[Vec<usize>]) {
        let names: Vec<String> = (0..self.consoles.len()).map(name).collect();
        let names_of = |side: &[usize]| side.iter().map(|it| &*names[*it]).collect::<Vec<_>>();
        for split in 1..sides.len() {
            let others = sides[split..].concat();
            self.world
                .partition(&names_of(&sides[split - 1]), &names_of(&others));
        }
    }

    /// Gives a fault to the operator, and waits for the end of a deploy or a restart.
    fn apply(&mut self, disruption: &Disruption) -> StepResult {
        let faults = |it: &Self| it.world.context.timeline.borrow().count(EntryKind::Fault);
        self.operator.advance(self.world);
        let before = faults(self);
        self.operator.apply(self.world, disruption);
        self.operator.advance(self.world);
        let is_operation = matches!(
            disruption,
            Disruption::RollingDeploy | Disruption::FullRestart | Disruption::LoseDisk { .. }
        );
        if is_operation && !self.wait(OPERATION_TIMEOUT, |it| it.operator.is_idle())? {
            return Err(format!(
                "it has not ended after {OPERATION_TIMEOUT:?}, because each of its steps waits until all nodes are running and linked"
            ));
        }
        if faults(self) == before {
            return Err(
                "the fault was skipped: it would change nothing, or stop a node that the \
                        cluster cannot spare. `crash` and `leave` stop any node"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn command(
        &mut self,
        node: usize,
        text: &str,
        request: &ConsoleRequest,
        expected: Option<&ExpectedReply>,
        within: Duration,
    ) -> StepResult {
        let began_at = self.world.now();
        loop {
            let reply = self.execute(node, request.clone())?;
            let verdict = judge(&words::normalise(&reply), expected);
            let left = (began_at + within).saturating_sub(self.world.now());
            if verdict.is_ok() || left.is_zero() {
                let command = words::without_comment(text).join(" ");
                let text = format!("{command} → {}", words::normalise(&reply));
                self.world.context.record(EntryKind::Call, Some(node), text);
                // Any other reply would only repeat the line.
                if verdict.is_err() || !matches!(expected, Some(ExpectedReply::Equals(_))) {
                    self.print_reply(&reply);
                }
                self.print_wait(began_at, within);
                let may_be_early =
                    within.is_zero() && request.is_read() && !reply.starts_with(ERROR_PREFIX);
                return verdict.map_err(|it| {
                    if may_be_early {
                        format!("{it}\n{WITHIN_ADVICE}")
                    } else {
                        it
                    }
                });
            }
            self.wait(left.min(REPEAT_INTERVAL), |_| false)?;
        }
    }

    /// Runs a command in the node's process, and returns the reply as the console prints it.
    fn execute(&mut self, index: usize, request: ConsoleRequest) -> StepResult<String> {
        self.check_running(index)?;
        let node = self.world.node(&name(index));
        let console = &mut self.consoles[index];
        let new = || Subscriptions::new(node.presence(), console.inbox.clone());
        let mut subscriptions = console.subscriptions.take().unwrap_or_else(new);
        let output = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&output);
        self.world.machines[index].run(async move {
            if request.needs_ready() {
                drop(node.ready().await);
            }
            let result = match request {
                ConsoleRequest::Subscribe(kind, topics) => subscriptions.add(kind, topics).await,
                ConsoleRequest::Unsubscribe(kind, topics) => {
                    Ok(subscriptions.remove(kind, topics).await)
                }
                ConsoleRequest::Run(command) if is_unordered(&command) => {
                    let result = command.execute(&node.presence()).await;
                    result.map(|it| reply::render(&sorted(it)))
                }
                request => execute(&node, &node.presence(), request).await,
            };
            let text = result.unwrap_or_else(|error| reply::error(&error.to_string()));
            slot.replace(Some((text, subscriptions)));
        });
        self.wait(STEP_TIMEOUT, |_| output.borrow().is_some())?;
        let no_reply = || {
            format!(
                "no reply after {STEP_TIMEOUT:?}; a script waits for each, so give a blocking command a timeout"
            )
        };
        let (text, subscriptions) = output.take().ok_or_else(no_reply)?;
        self.consoles[index].subscriptions = Some(subscriptions);
        Ok(text)
    }

    fn receive(&mut self, node: usize, expected: &ExpectedEvent, within: Duration) -> StepResult {
        self.check_running(node)?;
        if self.consoles[node]
            .subscriptions
            .as_ref()
            .is_none_or(Subscriptions::is_empty)
        {
            return Err(format!(
                "n{node} has no subscription; add `n{node} SUBSCRIBE ..` after its start"
            ));
        }
        if matches!(expected, ExpectedEvent::Nothing) {
            self.wait(TIME_IN_FLIGHT, |_| false)?;
            let unexpected = self.consoles[node].unmatched.first();
            return unexpected.map_or(Ok(()), |it| Err(format!("n{node} has received: {it:.200}")));
        }
        let position = |it: &Self| {
            let Console {
                unmatched, skipped, ..
            } = &it.consoles[node];
            (*skipped..unmatched.len()).find(|index| is_expected(&unmatched[*index], expected))
        };
        let began_at = self.world.now();
        self.wait(within, |it| position(it).is_some())?;
        self.print_wait(began_at, within);
        match position(self) {
            Some(position) => {
                self.consoles[node].unmatched.remove(position);
                self.consoles[node].skipped = position;
                Ok(())
            }
            None if within.is_zero() => {
                Err(format!("n{node} has not received that. {WITHIN_ADVICE}"))
            }
            None => Err(format!("n{node} has not received that within {within:?}")),
        }
    }

    fn check_running(&self, node: usize) -> StepResult {
        if self.world.machines[node].node().is_none() {
            return Err(format!(
                "n{node} is not running; add `start n{node}` before this line"
            ));
        }
        if self.world.fabric.is_paused(node) {
            return Err(format!(
                "n{node} is paused; add `resume n{node}` before this line"
            ));
        }
        Ok(())
    }

    /// Advances time until the condition holds or the time is up. Returns whether it holds.
    fn wait(&mut self, timeout: Duration, condition: impl Fn(&Self) -> bool) -> StepResult<bool> {
        let deadline = self.world.now() + timeout;
        while !condition(self) {
            if self.world.now() >= deadline {
                return Ok(false);
            }
            // Starts and commands take time too.
            if self.world.now() > 2 * MAX_DURATION {
                return Err("the script has run for an hour of virtual time; shorten it".to_owned());
            }
            self.world.step();
            if self.world.now() >= self.operator_due_at {
                self.operator_due_at = self.world.now() + OPERATOR_INTERVAL;
                self.operator.advance(self.world);
            }
            self.read_consoles();
        }
        Ok(true)
    }

    fn read_consoles(&mut self) {
        for node in 0..self.consoles.len() {
            let start = self.world.machines[node].starts();
            if self.consoles[node].start != start {
                self.consoles[node] = Console {
                    start,
                    ..Console::default()
                };
            }
            let events = std::mem::take(&mut *self.consoles[node].inbox.0.lock());
            for event in events {
                let kind = if event.starts_with("gap ") {
                    EntryKind::Gap
                } else {
                    EntryKind::Delivery
                };
                self.world.context.record(kind, Some(node), event.clone());
                self.print(&format!("    n{node} gets {event:.MAX_SHOWN_CHARS$}"));
                self.consoles[node].unmatched.push(event);
            }
        }
    }

    fn print(&mut self, text: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(
            self.transcript,
            "{:>8.3} s  {text}",
            self.world.now().as_secs_f64()
        );
    }

    fn print_reply(&mut self, reply: &str) {
        let shown = format!("{reply:.MAX_SHOWN_CHARS$}");
        let rest = (shown.len() < reply.len()).then_some("(the rest is not shown)");
        for line in shown.lines().chain(rest) {
            let _ = writeln!(self.transcript, "{:16}{}", "", printable(line));
        }
    }

    fn print_wait(&mut self, began_at: Duration, within: Duration) {
        let waited = self.world.now().saturating_sub(began_at);
        if !within.is_zero() && waited >= REPEAT_INTERVAL {
            self.print_reply(&format!("(after {:.2} s)", waited.as_secs_f64()));
        }
    }
}

fn name(node: usize) -> String {
    format!("n{node}")
}

/// Whether the order of its reply differs among nodes, so that no line could expect it.
fn is_unordered(command: &Command) -> bool {
    matches!(
        command,
        Command::Smembers { .. }
            | Command::Sinter { .. }
            | Command::Hgetall { .. }
            | Command::Channels { .. }
    )
}

fn sorted(reply: Reply) -> Reply {
    match reply {
        Reply::Array(values) => {
            Reply::Array(BTreeSet::from_iter(values.to_vec()).into_iter().collect())
        }
        Reply::Map(mut pairs) => {
            pairs.sort();
            Reply::Map(pairs)
        }
        other => other,
    }
}

fn judge(reply: &str, expected: Option<&ExpectedReply>) -> StepResult {
    let shown = printable(&format!("{reply:.200}"));
    match expected {
        Some(ExpectedReply::Equals(text)) if reply == text => Ok(()),
        Some(ExpectedReply::Contains(text))
            if text.starts_with(ERROR_PREFIX) && reply.starts_with(text) =>
        {
            Ok(())
        }
        _ if reply.starts_with(ERROR_PREFIX) => Err(format!(
            "the command failed: {shown}\nIf it should, add `contains {ERROR_PREFIX}`"
        )),
        None => Ok(()),
        Some(ExpectedReply::Contains(text)) if mentions(&values(reply), text) => Ok(()),
        Some(_) => Err(format!("the reply was: {shown}")),
    }
}

/// A reply without the numbers of its items, which `contains` must not match.
fn values(reply: &str) -> String {
    let is_number = |word: &&str| {
        word.strip_suffix(')')
            .is_some_and(|it| it.parse::<usize>().is_ok())
    };
    let mut words = words::split(reply);
    words.retain(|it| !is_number(it));
    words.join(" ")
}

/// Compares an event as the console prints it.
fn is_expected(event: &str, expected: &ExpectedEvent) -> bool {
    match (expected, &words::split(event)[..]) {
        (ExpectedEvent::Gap { topic }, ["gap", name, _]) => *name == reply::quote_if_needed(topic),
        (
            ExpectedEvent::Message { topic, payload },
            ["message", name, value] | ["pmessage", _, name, value],
        ) => *name == reply::quote_if_needed(topic) && *value == reply::quote(payload),
        (ExpectedEvent::Gap { .. } | ExpectedEvent::Message { .. } | ExpectedEvent::Nothing, _) => {
            false
        }
    }
}
