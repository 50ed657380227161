//! The check that each script of rosters declares all its keys, and that those are in one slot.
//!
//! A single Redis enforces neither, so this reads what `MONITOR` reports.

use std::sync::Arc;

use futures::StreamExt as _;
use parking_lot::Mutex;

use crate::redis_server::Server;
use crate::stored_rosters::PREFIX;

/// The commands of those scripts whose first argument is not a key.
const KEYLESS: [&str; 2] = ["TIME", "PUBLISH"];

#[derive(Default)]
pub(super) struct DeclaredKeys(Arc<Mutex<Findings>>);

#[derive(Default)]
struct Findings {
    checked_commands: usize,
    first_violation: Option<String>,
}

impl DeclaredKeys {
    /// Checks the scripts that a server runs until it stops.
    pub(super) async fn monitor(&self, server: &Server) {
        let client = redis::Client::open(("127.0.0.1", server.port)).unwrap();
        let monitor = client.get_async_monitor().await.unwrap();
        let (mut lines, findings) = (monitor.into_on_message::<String>(), Arc::clone(&self.0));
        tokio::spawn(async move {
            let mut declared = Vec::new();
            while let Some(line) = lines.next().await {
                findings.lock().check_line(&line, &mut declared);
            }
        });
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let findings = self.0.lock();
        match &findings.first_violation {
            Some(violation) => Err(violation.clone()),
            None if findings.checked_commands == 0 => Err("no script was monitored".to_owned()),
            None => Ok(()),
        }
    }
}

impl Findings {
    /// `declared` has the keys of the running script, if that is one of rosters.
    fn check_line(&mut self, line: &str, declared: &mut Vec<String>) {
        let (client, command) = line.split_once("] \"").unwrap();
        let words: Vec<_> = command.strip_suffix('"').unwrap().split("\" \"").collect();
        if !client.ends_with(" lua") {
            let keys = declared_keys(&words);
            let is_of_rosters = keys.iter().any(|it| it.starts_with(PREFIX));
            *declared = if is_of_rosters { keys } else { Vec::new() };
            let is_in_one_slot = declared.iter().all(|it| it.starts_with(PREFIX));
            self.require(is_in_one_slot, "a script has keys in several slots", line);
        } else if !declared.is_empty() && !KEYLESS.contains(&words[0]) {
            self.checked_commands += 1;
            let is_declared = declared.iter().any(|it| it == words[1]);
            self.require(is_declared, "a script uses an undeclared key", line);
        }
    }

    fn require(&mut self, holds: bool, rule: &str, line: &str) {
        if !holds {
            (self.first_violation).get_or_insert_with(|| format!("{rule}: {line:.1000}"));
        }
    }
}

fn declared_keys(words: &[&str]) -> Vec<String> {
    let ["EVAL" | "EVALSHA", _, count, rest @ ..] = words else {
        return Vec::new();
    };
    let keys = &rest[..count.parse().unwrap()];
    keys.iter().map(ToString::to_string).collect()
}
