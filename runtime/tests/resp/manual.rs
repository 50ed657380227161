//! Checks the tables in `docs/reference/redis-commands.md` against a node's replies.

use std::collections::BTreeMap;

use super::*;

const PAGE: &str = include_str!("../../../docs/reference/redis-commands.md");

/// The commands in the table with this header, each with its column.
fn commands(header: &str) -> impl Iterator<Item = (usize, &'static str)> {
    let rows = PAGE
        .split_once(header)
        .expect("the page has the table")
        .1
        .lines()
        .take_while(|row| row.starts_with('|'));
    let names = rows.flat_map(|row| row.split('|').skip(1).enumerate());
    let names = names.flat_map(|(column, cell)| {
        cell.split('`')
            .skip(1)
            .step_by(2)
            .map(move |name| (column, name))
    });
    names.filter(|(_, name)| {
        name.bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    })
}

#[test]
#[cfg_attr(not(feature = "lua"), ignore = "needs the feature lua")]
fn the_tables_have_every_command_in_its_column() {
    let node = single_node();
    let described = connect(&node)
        .send_command("COMMAND")
        .read_frame()
        .unwrap()
        .items()
        .into_iter()
        .map(wire::Frame::items);
    let mut flags: BTreeMap<String, String> = described
        .map(|spec| (spec[0].clone().text().to_uppercase(), spec[2].to_string()))
        .collect();
    let data_commands: Vec<(usize, &str)> =
        commands("| type | reads | merged writes | atomic commands |\n").collect();
    for (column, name) in &data_commands {
        // A command that is merged unless it has a condition is listed twice.
        let column = if data_commands.contains(&(2, name)) {
            2
        } else {
            *column
        };
        assert_eq!(
            flags.get(*name).map(String::as_str),
            Some(["*[+readonly]", "*[+write]", "*[+write +atomic]"][column - 1]),
            "{name}"
        );
    }
    flags.retain(|name, _| !data_commands.iter().any(|(_, listed)| listed == name));
    for (_, name) in commands("| type | commands of primary mode |\n") {
        assert!(flags.remove(name).is_some(), "there is no {name}");
        let error = connect(&node).call(&format!("{name} a b"));
        assert!(error.contains("--resp-mode primary"), "{error}");
    }
    for (_, name) in commands("| group | commands |\n") {
        assert!(flags.remove(name).is_some(), "there is no {name}");
    }
    assert_eq!(flags, BTreeMap::new(), "the page lacks these");
}

#[test]
fn each_documented_unsupported_command_names_an_alternative() {
    let node = single_node();
    let mut client = connect(&node);
    let refused: Vec<_> = commands("| unsupported commands | alternative |\n").collect();
    assert!(refused.len() > 10);
    for (_, name) in refused {
        let error = client.call(&format!("{name} a b"));
        assert!(
            error.starts_with(&format!("-ERR unknown command '{name}': ")),
            "{error}"
        );
    }
}

#[test]
fn the_documented_lock_is_renewed_and_released_only_by_its_holder() {
    let node = single_node();
    let mut client = connect(&node);
    let lines = PAGE
        .split_once("```text\n")
        .unwrap()
        .1
        .lines()
        .take(3)
        .map(|line| line.split("  ").next().unwrap());
    for (line, (mine, theirs)) in lines.zip([("+OK", "$-1"), ("+OK", "$-1"), (":1", ":0")]) {
        assert_eq!(client.call(line), mine, "{line}");
        assert_eq!(
            client.call(&line.replace("TOKEN", "OTHER")),
            theirs,
            "{line}"
        );
    }
}

/// A clock that ticks every few milliseconds would still show the key.
#[test]
fn a_key_is_gone_as_soon_as_the_machines_clock_shows_its_deadline() {
    let node = single_node();
    let mut client = connect(&node);
    for _ in 0..50 {
        client.call("SET a 1 PX 1");
        std::thread::sleep(Duration::from_millis(1));
        assert_eq!(client.call("GET a"), "$-1");
    }
}
