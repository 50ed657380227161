//! Checks the manual against the repository: each link leads to a file and a heading, each page is
//! in the site's menu, the prose describes the current release, the pages that the code names
//! exist, and so do the log lines that `docs/reference/log-messages.md` explains.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The pages with upgrade steps, which may name earlier releases.
const UPGRADE_PAGES: [&str; 2] = ["CHANGELOG.md", "docs/guides/operate/upgrading.md"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the examples stand in the workspace")
        .to_owned()
}

/// All files below a folder whose names have the given suffix.
fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut found = Vec::new();
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path, ending));
        } else if path.to_string_lossy().ends_with(ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn pages() -> Vec<PathBuf> {
    let root = root();
    let top = [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
    ]
    .map(|name| root.join(name));
    top.into_iter()
        .chain(files(&root.join("docs"), ".md"))
        .collect()
}

/// A page without its code blocks.
fn prose(page: &Path) -> String {
    let text =
        fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()));
    text.split("```").step_by(2).collect()
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &Path) -> BTreeSet<String> {
    let prose = prose(page);
    let headings = prose
        .lines()
        .filter(|line| line.starts_with('#'))
        .map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars()
            .filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
            .collect()
    };
    headings.map(anchor).collect()
}

/// Links to files of this project, each as its page and its target as written.
fn links() -> Vec<(PathBuf, String)> {
    let mut links = Vec::new();
    for page in pages() {
        let prose = prose(&page);
        let targets = prose
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        links.extend(
            targets
                .filter(|target| !target.contains("://"))
                .map(|target| (page.clone(), target.to_owned())),
        );
    }
    links
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let links = links();
    assert!(links.len() > 20, "the manual has links");
    let mut dead = Vec::new();
    for (page, target) in links {
        let (file, anchor) = target
            .split_once('#')
            .map_or((&*target, None), |(file, anchor)| (file, Some(anchor)));
        let there = if file.is_empty() {
            page.clone()
        } else {
            page.parent().unwrap().join(file)
        };
        if !there.exists() || anchor.is_some_and(|anchor| !anchors(&there).contains(anchor)) {
            dead.push(format!("{} links to {target}", page.display()));
        }
    }
    assert!(dead.is_empty(), "no such file or heading: {dead:#?}");
}

#[test]
fn every_page_is_listed_where_readers_look_for_it() {
    let docs = root().join("docs");
    let summary = prose(&docs.join("SUMMARY.md"));
    let architecture = prose(&root().join("ARCHITECTURE.md"));
    for page in files(&docs, ".md") {
        let name = page.strip_prefix(&docs).unwrap().display().to_string();
        if name.starts_with("internals") {
            assert!(
                architecture.contains(&format!("](docs/{name})")),
                "ARCHITECTURE.md does not list {name}"
            );
        } else {
            assert!(
                name == "SUMMARY.md" || summary.contains(&format!("]({name})")),
                "docs/SUMMARY.md does not list {name}, so the site lacks it"
            );
        }
    }
}

/// Parses a version of exactly three numbers, which an IP address is not.
fn version(text: &str) -> Option<[u32; 3]> {
    let numbers: Result<Vec<u32>, _> = text.split('.').map(str::parse).collect();
    numbers.ok()?.try_into().ok()
}

/// The releases of headcount before the current one that a text names.
fn earlier_releases(text: &str) -> Vec<&str> {
    let first = [0, 1, 0];
    let current = version(env!("CARGO_PKG_VERSION")).unwrap();
    text.split(|c: char| !c.is_ascii_digit() && c != '.')
        .map(|number| number.trim_matches('.'))
        .filter(|number| version(number).is_some_and(|named| (first..current).contains(&named)))
        .collect()
}

#[test]
fn earlier_releases_are_told_apart_from_addresses_and_other_versions() {
    let text = "Before 0.1.3. Use v0.1.0, 10.0.1.2:7946, 0.1 ms or Colyseus 0.17.51.";
    assert_eq!(earlier_releases(text), ["0.1.3", "0.1.0"]);
    assert!(earlier_releases(env!("CARGO_PKG_VERSION")).is_empty());
}

#[test]
fn only_upgrade_steps_and_internals_name_earlier_releases() {
    // The internals explain stored formats, and say which release wrote each.
    let internals = root().join("docs/internals");
    let mut pages = pages();
    pages.retain(|page| !page.starts_with(&internals));
    pages.retain(|page| !UPGRADE_PAGES.iter().any(|name| page.ends_with(name)));
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        let named = earlier_releases(&text);
        assert!(
            named.is_empty(),
            "{} names {named:?}; move that to the upgrade steps in CHANGELOG.md",
            page.display()
        );
    }
}

/// The source code, with continued string literals joined into one line.
fn sources() -> String {
    let folders = [
        "cluster",
        "presence-actor",
        "runtime",
        "runtime/crates/game",
        "runtime/crates/locks",
        "runtime/crates/rooms",
        "runtime/crates/rosters",
        "runtime/crates/redis-backend",
        "runtime/crates/redis-port",
        "runtime/crates/rpc",
    ]
    .map(|folder| root().join(folder).join("src"));
    let texts = folders
        .iter()
        .flat_map(|folder| files(folder, ".rs"))
        .map(|file| fs::read_to_string(file).unwrap());
    let text: String = texts.collect();
    let mut parts = text.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |joined, part| joined + part.trim_start())
}

#[test]
fn the_pages_that_messages_and_comments_name_exist() {
    let others = [("runtime/node/lib", ".ts"), ("examples/deploy", "")]
        .into_iter()
        .flat_map(|(folder, ending)| files(&root().join(folder), ending))
        .map(|file| fs::read_to_string(file).unwrap());
    let text: String = others.chain([sources()]).collect();
    let named: BTreeSet<&str> = text
        .split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/"))
        .collect();
    assert!(named.contains("docs/guides/operate/operations.md"));
    let missing: Vec<_> = named
        .iter()
        .filter(|it| !root().join(it).exists())
        .collect();
    assert!(missing.is_empty(), "no such page: {missing:#?}");
}

#[test]
fn the_log_lines_that_operators_look_up_exist() {
    let log = prose(&root().join("docs/reference/log-messages.md"));
    let sources = sources();
    let mut looked_up = 0;
    for table in log.split("| the log says |").skip(1) {
        let rows = table
            .lines()
            .skip(2)
            .take_while(|line| line.starts_with('|'));
        for log_text in rows.filter_map(|row| row.split('`').nth(1)) {
            looked_up += 1;
            assert!(
                sources.contains(log_text),
                "docs/reference/log-messages.md explains a log line that is not in the code: {log_text}"
            );
        }
    }
    assert!(looked_up > 10, "the tables of log lines were found");
}
