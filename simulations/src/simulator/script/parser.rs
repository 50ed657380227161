//! The syntax of scripts. `docs/guides/simulation/scripts.md` describes it for users.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use headcount::config::Layers;
use headcount::console::report::HELP;
use headcount::console::request::ConsoleRequest;
use headcount::console::tokenizer;
use serde_json::{Value, json};

use super::words;
use crate::shared::plan::{Disruption, FaultPlan};
use crate::simulator::full::Simulation;
use crate::simulator::full::machine::node_address;

const DEFAULT_NODES: usize = 3;

/// A tick costs every node time, and the links grow with the square of their number.
const MAX_NODES: usize = 10;

/// The most virtual time of a run.
pub(super) const MAX_DURATION: Duration = Duration::from_mins(30);

const KEYWORDS: [&str; 13] = [
    "nodes",
    "seeds",
    "config",
    "wait",
    "within",
    "start",
    "crash",
    "leave",
    "pause",
    "resume",
    "partition",
    "heal",
    "fault",
];

/// The faults of a plan that keep the nodes' names and need no client.
const FAULTS: [&str; 6] = [
    "faults",
    "rolling_deploy",
    "lose_zone",
    "flap_link",
    "starve",
    "call_timeouts",
];
const DISK_FAULTS: [&str; 5] = [
    "lose_disk",
    "slow_disk",
    "fill_disk",
    "stall_disk",
    "full_restart",
];

/// The settings that a simulated machine supplies or does not have.
const MACHINE_SETTINGS: [&str; 5] = ["name", "listen", "advertise", "backend", "http"];

pub(super) struct Script {
    pub(super) file: String,
    pub(super) simulation: Simulation,
    pub(super) lines: Vec<Line>,
}

pub(super) struct Line {
    pub(super) number: usize,
    pub(super) text: String,
    /// `None` for a comment, a setting or a blank line.
    pub(super) step: Option<Step>,
}

/// Nodes are numbers.
pub(super) enum Step {
    Wait(Duration),
    Process(ProcessAction, Vec<usize>),
    Partition(Vec<Vec<usize>>),
    Heal,
    Fault(Disruption),
    Node {
        node: usize,
        action: NodeAction,
        /// For how long the action is repeated until it passes.
        within: Duration,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessAction {
    Start,
    Crash,
    Leave,
    Pause,
    Resume,
}

pub(super) enum NodeAction {
    Command(ConsoleRequest, Option<ExpectedReply>),
    Receives(ExpectedEvent),
}

pub(super) enum ExpectedReply {
    Equals(String),
    Contains(String),
}

pub(super) enum ExpectedEvent {
    Message { topic: Bytes, payload: Bytes },
    Gap { topic: Bytes },
    Nothing,
}

struct ScriptParser<'a> {
    file: &'a Path,
    /// `None` until a line has set the number or has depended on it.
    nodes: Option<usize>,
    seeds: Vec<usize>,
    layers: Layers,
    has_disks: bool,
    has_steps: bool,
    waited: Duration,
}

impl Script {
    /// How many lines check a reply or an event.
    pub(super) fn expectations(&self) -> usize {
        let checks = |line: &&Line| match &line.step {
            Some(Step::Node { action, .. }) => !matches!(action, NodeAction::Command(_, None)),
            _ => false,
        };
        self.lines.iter().filter(checks).count()
    }

    /// The error names the file and the line.
    pub(super) fn parse(file: &Path, text: &str) -> Result<Self, String> {
        let name = file.display().to_string();
        let mut parser = ScriptParser {
            file,
            nodes: None,
            seeds: Vec::new(),
            layers: Layers::new(),
            has_disks: false,
            has_steps: false,
            waited: Duration::ZERO,
        };
        let text = text.replace("\r\n", "\n");
        let mut lines = Vec::new();
        for (number, line) in (1..).zip(text.split_terminator(['\n', '\r'])) {
            let step = (parser.line(number, &words::without_comment(line)))
                .map_err(|message| format!("{name}, line {number}: {message}"))?;
            parser.has_steps |= step.is_some();
            let text = line.trim().to_owned();
            lines.push(Line { number, text, step });
        }
        if !parser.has_steps {
            return Err(format!(
                "{name} has no steps; add one, such as `n0 SADD lobby alice`"
            ));
        }
        Ok(Self {
            simulation: parser.finish()?,
            file: name,
            lines,
        })
    }
}

impl ScriptParser<'_> {
    fn line(&mut self, number: usize, words: &[&str]) -> Result<Option<Step>, String> {
        let Some((first, rest)) = words.split_first() else {
            return Ok(None);
        };
        let keyword = first.to_ascii_lowercase();
        let mut process = |action| Ok(Step::Process(action, self.some_nodes(&keyword, rest)?));
        let step = match keyword.as_str() {
            "start" => process(ProcessAction::Start),
            "crash" => process(ProcessAction::Crash),
            "leave" => process(ProcessAction::Leave),
            "pause" => process(ProcessAction::Pause),
            "resume" => process(ProcessAction::Resume),
            "nodes" | "seeds" | "config" => {
                return self.setting(number, &keyword, rest).map(|()| None);
            }
            "wait" => match rest {
                [duration] => self.duration(duration).map(Step::Wait),
                _ => Err("`wait` takes one duration, as in `wait 5s`".to_owned()),
            },
            "within" => self.within(rest),
            "partition" => self.partition(&rest.join(" ")),
            "heal" if rest.is_empty() => Ok(Step::Heal),
            "heal" => Err("`heal` ends all partitions, and takes no arguments".to_owned()),
            "fault" => self.fault(&rest.join(" ")).map(Step::Fault),
            "restart" => Err("write `crash` or `leave`, and `start` in the next line".to_owned()),
            _ if node_number(first).is_some() => self.node_step(words, Duration::ZERO),
            _ => Err(unknown_line(words)),
        };
        step.map(Some)
    }

    fn setting(&mut self, number: usize, keyword: &str, rest: &[&str]) -> Result<(), String> {
        if self.has_steps {
            return Err(format!(
                "`{keyword}` applies to the whole run; move it above the first step"
            ));
        }
        match (keyword, rest) {
            ("nodes", _) if self.nodes.is_some() => {
                return Err("`nodes` must come once, and before `seeds`".to_owned());
            }
            ("nodes", _) => {
                let count = rest
                    .join(" ")
                    .parse()
                    .ok()
                    .filter(|it| (1..=MAX_NODES).contains(it));
                let expected =
                    || format!("`nodes` takes a number from 1 to {MAX_NODES}, as in `nodes 3`");
                self.nodes = Some(count.ok_or_else(expected)?);
            }
            ("seeds", _) => self.seeds = self.some_nodes(keyword, rest)?,
            (_, [key, "=", value @ ..] | [key, value @ ..]) if !value.is_empty() => {
                self.configure(number, &key.to_ascii_lowercase(), &value.join(" "))?;
            }
            _ => {
                return Err("`config` takes a key and a value, as in `config grace 20s`".to_owned());
            }
        }
        Ok(())
    }

    fn configure(&mut self, number: usize, key: &str, value: &str) -> Result<(), String> {
        if key == "seeds" {
            return Err(
                "name the seed nodes in a line of their own, as in `seeds n0 n1`".to_owned(),
            );
        }
        if MACHINE_SETTINGS.contains(&key) {
            return Err(format!(
                "the simulated machines decide `{key}`; remove this line"
            ));
        }
        let is_toml = value.starts_with(['"', '\'', '['])
            || value.parse::<i64>().is_ok()
            || value.parse::<bool>().is_ok();
        let value = if is_toml {
            value.to_owned()
        } else {
            Value::from(value).to_string()
        };
        // With these line breaks, later errors name the script's line too.
        let toml = format!("{}{key} = {value}", "\n".repeat(number - 1));
        let layers = std::mem::take(&mut self.layers).text(self.file, &toml);
        let place = format!("{}, line {number}: ", self.file.display());
        self.layers = layers.map_err(|error| error.to_string().replace(&place, ""))?;
        self.has_disks |= key == "data_dir";
        Ok(())
    }

    fn finish(self) -> Result<Simulation, String> {
        let mut config = self.layers.finish().map_err(|error| error.to_string())?;
        config.seeds = self.seeds.into_iter().map(node_address).collect();
        // Many console commands are those of the Redis port. A simulated one opens no socket.
        config.resp.listen = Some("127.0.0.1:6379".to_owned());
        // The console always behaves as in that mode.
        config.resp.mode = headcount::config::RespMode::Local;
        let simulation = Simulation::new(0).nodes(self.nodes.unwrap_or(DEFAULT_NODES));
        let mut simulation = simulation.configure(|it| *it = config).fail_on_panics();
        // Without a program, a process would outlive its leave, and block a deploy.
        simulation = simulation.node(async |_| Ok(()));
        simulation.is_quiet = true;
        simulation.keeps_trace = false;
        simulation.check()?;
        Ok(simulation)
    }

    fn duration(&mut self, word: &str) -> Result<Duration, String> {
        let duration = humantime::parse_duration(&word.to_ascii_lowercase()).map_err(|_| {
            format!(
                "`{word}` is not a duration; write it with a unit and no space: 500ms, 5s or 2m"
            )
        })?;
        self.waited = self.waited.saturating_add(duration);
        if self.waited > MAX_DURATION {
            let limit = humantime::format_duration(MAX_DURATION);
            return Err(format!(
                "the times of `wait` and `within` may add up to {limit}; shorten them"
            ));
        }
        Ok(duration)
    }

    fn node_count(&mut self) -> usize {
        *self.nodes.get_or_insert(DEFAULT_NODES)
    }

    fn node(&mut self, word: &str) -> Result<usize, String> {
        let last = self.node_count() - 1;
        node_number(word).filter(|it| *it <= last).ok_or_else(|| {
            format!("there is no node `{word}`; the nodes are n0 to n{last}, and `nodes` sets their number")
        })
    }

    fn some_nodes(&mut self, keyword: &str, words: &[&str]) -> Result<Vec<usize>, String> {
        if words.is_empty() {
            return Err(format!("`{keyword}` needs a node, as in `{keyword} n0`"));
        }
        words.iter().map(|it| self.node(it)).collect()
    }

    fn partition(&mut self, text: &str) -> Result<Step, String> {
        let side = |text: &str| text.split_whitespace().map(|it| self.node(it)).collect();
        let sides: Vec<Vec<usize>> = text.split('|').map(side).collect::<Result<_, _>>()?;
        if sides.len() < 2 || sides.iter().any(Vec::is_empty) {
            return Err(
                "a partition has nodes on each side of a `|`, as in `partition n0 | n1 n2`"
                    .to_owned(),
            );
        }
        let mut all = sides.concat();
        all.sort_unstable();
        if let Some([twice, _]) = all.windows(2).find(|it| it[0] == it[1]) {
            return Err(format!("n{twice} is named twice; put it on one side"));
        }
        match (0..self.node_count()).find(|it| !all.contains(it)) {
            Some(node) => Err(format!(
                "n{node} would still reach both sides; put it on one, or cut single links with `fault`"
            )),
            None => Ok(Step::Partition(sides)),
        }
    }

    fn fault(&mut self, text: &str) -> Result<Disruption, String> {
        let example = r#"as in `fault {"faults": [{"cut": {"from": 0, "to": 1}}]}`"#;
        let is_name = text.chars().all(|it| it.is_ascii_lowercase() || it == '_');
        let quoted = is_name.then(|| format!("{text:?}"));
        let fault: Value =
            serde_json::from_str(quoted.as_deref().unwrap_or(text)).map_err(|error| {
                format!("`fault` takes a step of a plan in JSON, {example}: {error}")
            })?;
        let name = fault
            .as_str()
            .or_else(|| Some(fault.as_object()?.keys().next()?));
        let name = name.unwrap_or_default();
        if DISK_FAULTS.contains(&name) && !self.has_disks {
            return Err(format!("`{name}` needs disks; add `config data_dir data`"));
        }
        if !DISK_FAULTS.contains(&name) && !FAULTS.contains(&name) {
            let names = [&FAULTS[..], &DISK_FAULTS].concat().join(", ");
            return Err(format!(
                "a script has no fault `{name}`; use one of {names}, {example}"
            ));
        }
        self.check_node_numbers(&fault)?;
        let plan = json!({"version": 4, "seed": 0, "storm_ms": 1, "steps": [[0, fault]]});
        let mut plan = FaultPlan::from_json(&plan.to_string())
            .map_err(|error| error.replace("the plan is", "the fault is"))?;
        Ok(plan.steps.remove(0).1)
    }

    /// The operator would wrap a number that is too large around to another node.
    fn check_node_numbers(&mut self, json: &Value) -> Result<(), String> {
        for (key, value) in json.as_object().into_iter().flatten() {
            if value.is_u64() && ["node", "from", "to"].contains(&key.as_str()) {
                self.node(&format!("n{value}"))?;
            }
            self.check_node_numbers(value)?;
        }
        (json.as_array().into_iter().flatten()).try_for_each(|it| self.check_node_numbers(it))
    }

    fn within(&mut self, words: &[&str]) -> Result<Step, String> {
        let example = "as in `within 5s n0 SCARD lobby => (integer) 1`";
        let [duration, check @ ..] = words else {
            return Err(format!("`within` takes a duration and a check, {example}"));
        };
        let within = self.duration(duration)?;
        let step = self.node_step(check, within)?;
        if let Step::Node { action, .. } = &step {
            match action {
                NodeAction::Command(request, _) if !request.is_read() => {
                    return Err(
                        "`within` repeats its command, so that must be a read; put the \
                                write in a line of its own"
                            .to_owned(),
                    );
                }
                NodeAction::Command(_, None) => {
                    return Err(format!("`within` needs an expected reply, {example}"));
                }
                NodeAction::Receives(ExpectedEvent::Nothing) => {
                    return Err(
                        "this would pass at once; use `wait`, and then `receives nothing`"
                            .to_owned(),
                    );
                }
                NodeAction::Command(..) | NodeAction::Receives(_) => {}
            }
        }
        Ok(step)
    }

    fn node_step(&mut self, words: &[&str], within: Duration) -> Result<Step, String> {
        let [node, verb, args @ ..] = words else {
            return Err("expected a node and a command, as in `n0 SCARD lobby`".to_owned());
        };
        let node = self.node(node)?;
        let action = if verb.eq_ignore_ascii_case("receives") {
            NodeAction::Receives(expected_event(args)?)
        } else {
            command(&words[1..])?
        };
        Ok(Step::Node {
            node,
            action,
            within,
        })
    }
}

fn command(words: &[&str]) -> Result<NodeAction, String> {
    let is_separator = |it: &&str| *it == "=>" || it.eq_ignore_ascii_case("contains");
    let (command, expectation) =
        words.split_at(words.iter().position(is_separator).unwrap_or(words.len()));
    let expected = match expectation {
        [] => None,
        [separator] => {
            return Err(format!(
                "`{separator}` needs the reply as the console prints it, such as `(integer) 1`"
            ));
        }
        ["=>", reply @ ..] => Some(ExpectedReply::Equals(reply.join(" "))),
        [_, part @ ..] => Some(ExpectedReply::Contains(part.join(" "))),
    };
    check_for_mistyped_expectation(command)?;
    match ConsoleRequest::parse(&tokenize(command)?) {
        Ok(ConsoleRequest::WrongPrefix(message)) => Err(message),
        Ok(ConsoleRequest::Quit) => {
            Err("to stop a node, write `leave n0` or `crash n0`".to_owned())
        }
        Ok(request) => Ok(NodeAction::Command(request, expected)),
        Err(error @ headcount::Error::UnknownCommand { .. }) => {
            Err(format!("{error}; {}", command_advice(command[0])))
        }
        Err(error) => Err(format!(
            "{error}; `n0 HELP` prints the commands and their arguments"
        )),
    }
}

/// Many commands would take these words as further values, and the line would check nothing.
fn check_for_mistyped_expectation(command: &[&str]) -> Result<(), String> {
    let unquoted = (command.iter().enumerate()).filter(|(_, it)| !it.starts_with(['"', '\'']));
    for (index, word) in unquoted {
        // A separator follows the command's first argument, and precedes a reply.
        let may_separate = index > 1 && index + 1 < command.len();
        let advice = match &*word.to_ascii_lowercase() {
            "!=" | "≠" | "not" => "a script has no negation, so expect a whole reply with `=>`.",
            "//" => "a comment begins with a lone `#`.",
            "(integer)" | "(nil)" | "(error)" | "(empty" | "1)" => "did you mean `=>`?",
            _ if word.contains("=>") => "`=>` needs a space on each side.",
            _ if resembles_arrow(word) => "did you mean `=>`?",
            "equals" | "expect" | "expects" | "returns" | ":" if may_separate => {
                "did you mean `=>`?"
            }
            lower if may_separate && resembles_contains(lower) => "did you mean `contains`?",
            _ => continue,
        };
        return Err(format!("{advice} To send `{word}` as a value, quote it"));
    }
    Ok(())
}

/// Whether a word is or begins with an arrow or a comparison. `-1`, `*` and `<b>` do not.
fn resembles_arrow(word: &str) -> bool {
    // Unicode's arrows, mathematical operators, dingbat arrows and full-width comparisons.
    let is_sign =
        |it| matches!(it, '=' | '>' | '←'..='⋿' | '➔'..='➾' | '⟰'..='⟿' | '⤀'..='⥿' | '＜'..='＞');
    let symbols = word.split(char::is_alphanumeric).next().unwrap_or_default();
    word == "<" || symbols.contains(is_sign)
}

fn resembles_contains(word: &str) -> bool {
    let is_near = |name| strsim::damerau_levenshtein(&format!("{word:.40}"), name) <= 1;
    is_near("contains") || is_near("includes") || word == "containing"
}

fn expected_event(words: &[&str]) -> Result<ExpectedEvent, String> {
    let form = words.join(" ").to_ascii_lowercase();
    match &tokenize(words)?[..] {
        [_] if form == "nothing" => Ok(ExpectedEvent::Nothing),
        [topic, payload] => Ok(ExpectedEvent::Message {
            topic: topic.clone(),
            payload: payload.clone(),
        }),
        [_, _, _, topic] if form.starts_with("a gap on ") => Ok(ExpectedEvent::Gap {
            topic: topic.clone(),
        }),
        _ => Err(
            "write `receives TOPIC MESSAGE`, with a message that has spaces in quotes, \
                  `receives a gap on TOPIC` or `receives nothing`"
                .to_owned(),
        ),
    }
}

fn tokenize(words: &[&str]) -> Result<Vec<Bytes>, String> {
    if words.iter().any(|it| it.starts_with(['“', '„', '‘'])) {
        return Err("a value begins with a typographic quote; use \" or '".to_owned());
    }
    tokenizer::split(words.join(" ").as_bytes()).map_err(|_| {
        "a quote is not closed, or no space follows it; put JSON in single quotes, as in '{\"level\":7}'".to_owned()
    })
}

fn node_number(word: &str) -> Option<usize> {
    word.strip_prefix(['n', 'N'])?.parse().ok()
}

fn unknown_line(words: &[&str]) -> String {
    let first = words[0];
    if command(words).is_ok() {
        return format!("a command needs the node that runs it, as in `n0 {first} ..`");
    }
    match nearest(first, KEYWORDS) {
        Some(keyword) => format!("`{first}` is not a keyword; did you mean `{keyword}`?"),
        None => format!(
            "`{first:.40}` is neither a node, such as n0, nor one of {}. A comment begins with `#`",
            KEYWORDS.join(", ")
        ),
    }
}

fn command_advice(name: &str) -> String {
    let keyword = name.to_ascii_lowercase();
    if KEYWORDS.contains(&keyword.as_str()) {
        return format!("`{keyword}` begins its line, as in `crash n0`");
    }
    let commands = HELP.split(|it: char| !it.is_ascii_alphabetic());
    let commands = commands.filter(|it| it.len() > 2 && !it.contains(char::is_lowercase));
    match nearest(name, commands.chain(["receives"])) {
        Some(command) => format!("did you mean `{command}`?"),
        None => "`n0 HELP` prints the commands".to_owned(),
    }
}

/// The closest name, if a slip of the hand explains the difference.
fn nearest<'a>(given: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let given = format!("{given:.40}").to_ascii_lowercase();
    let distance = |name: &str| strsim::damerau_levenshtein(&given, &name.to_ascii_lowercase());
    let closest = names.into_iter().min_by_key(|name| distance(name))?;
    (distance(closest) <= closest.len().div_ceil(4)).then_some(closest)
}
