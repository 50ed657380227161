//! Checks the manual against the repository: each link leads to a file and a heading, each page is
//! listed in the README, and the log lines that `docs/reference/log-messages.md` explains exist in the code.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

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
    for (page, target) in links {
        let (file, anchor) = target
            .split_once('#')
            .map_or((&*target, None), |(file, anchor)| (file, Some(anchor)));
        let there = if file.is_empty() {
            page.clone()
        } else {
            page.parent().unwrap().join(file)
        };
        assert!(
            there.exists(),
            "{} links to {target}, which is not there",
            page.display()
        );
        if let Some(anchor) = anchor {
            assert!(
                anchors(&there).contains(anchor),
                "{} links to {target}, which has no such heading",
                page.display()
            );
        }
    }
}

#[test]
fn every_page_is_listed_where_readers_look_for_it() {
    for page in files(&root().join("docs"), ".md") {
        let name = page.strip_prefix(root()).unwrap().display().to_string();
        let index = if name.contains("internals") {
            "ARCHITECTURE.md"
        } else {
            "README.md"
        };
        let listed = fs::read_to_string(root().join(index))
            .unwrap()
            .contains(&format!("]({name})"));
        assert!(listed, "{index} does not list {name}");
    }
}

/// The source code, with continued string literals joined into one line.
fn sources() -> String {
    let folders = [
        "cluster",
        "presence-actor",
        "runtime",
        "runtime/game",
        "runtime/rooms",
        "runtime/redis",
        "runtime/resp",
        "runtime/rpc",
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
