//! Adds the mutants to a copy of the sources, so that one build has them all. README.md explains
//! their purpose, and the `run` script tests them.
//!
//!     mutate TREE             lists the mutants that no longer apply to the sources in this tree
//!     mutate TREE --write     also adds the mutants to these sources
//!
//! A mutant lists fragments of the protocol's functions and their replacements. Each fragment must
//! occur exactly once, in any file. Whitespace is ignored, so a mutant still applies after code is
//! moved or reformatted. A changed function starts with a mutated copy of its body, which runs if
//! the environment variable `MUTANT` names the mutant.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The directories that contain the protocol's sources.
const SOURCES: [&str; 3] = [
    "presence-actor/src",
    "cluster/src",
    "runtime/crates/rosters/src",
];

/// A source file, with its non-whitespace bytes and the offset of each.
struct Source {
    path: PathBuf,
    text: String,
    bytes: Vec<u8>,
    offsets: Vec<usize>,
}

/// The inside of a function's braces: the index of its file, and its byte offsets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Body {
    file: usize,
    start: usize,
    end: usize,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match &arguments[..] {
        [tree] => mutate(Path::new(tree)).map(drop),
        [tree, flag] if flag == "--write" => mutate(Path::new(tree)).and_then(|tree| write(&tree)),
        _ => Err("usage: mutate TREE [--write]".to_owned()),
    };
    done.map_or_else(
        |error| {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Returns the path and text of each source file, with all mutants added.
fn mutate(tree: &Path) -> Result<Vec<(PathBuf, String)>, String> {
    let sources = sources(tree)?;
    let folder = tree.join("simulations/mutants");
    let mut mutants = Vec::new();
    for area in entries(&folder)?.iter().filter(|path| path.is_dir()) {
        mutants.extend(entries(area)?);
    }
    mutants.sort();

    let (mut added, mut errors) = (Vec::new(), Vec::new());
    for mutant in &mutants {
        let name = name_of(mutant);
        match mutated_bodies(mutant, &sources) {
            Ok(bodies) => added.extend(bodies.map(|(body, text)| (body, branch(&name, &text)))),
            Err(error) => errors.push(format!("{name}: {error}")),
        }
    }
    println!("{} mutants, {} do not apply", mutants.len(), errors.len());
    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }

    let mut files: Vec<_> = sources
        .into_iter()
        .map(|source| (source.path, source.text))
        .collect();
    // Insert from the end, so that earlier offsets stay valid.
    added.sort();
    for (body, branch) in added.iter().rev() {
        files[body.file].1.insert_str(body.start, branch);
    }
    Ok(files)
}

/// A mutant's name, such as `ack/when-sent`.
fn name_of(mutant: &Path) -> String {
    let area = mutant.parent().and_then(Path::file_name);
    let [area, description] = [area, mutant.file_stem()].map(Option::unwrap_or_default);
    format!("{}/{}", area.display(), description.display())
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    Ok(entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect())
}

fn write(files: &[(PathBuf, String)]) -> Result<(), String> {
    files.iter().try_for_each(|(path, text)| {
        fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
    })
}

/// A statement that executes `body` in place of the function, if the mutant is selected.
fn branch(name: &str, body: &str) -> String {
    format!(
        r#"
{{
    static IS_SELECTED: std::sync::LazyLock<bool> =
        std::sync::LazyLock::new(|| std::env::var("MUTANT").is_ok_and(|name| name == "{name}"));
    if *IS_SELECTED {{
        return {{ {body} }};
    }}
}}"#
    )
}

/// The sources of the protocol, without tests.
fn sources(tree: &Path) -> Result<Vec<Source>, String> {
    let mut folders: Vec<PathBuf> = SOURCES.iter().map(|folder| tree.join(folder)).collect();
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        for path in entries(&folder)? {
            if path.file_stem().is_some_and(|name| name == "tests") {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                let text = fs::read_to_string(&path)
                    .map_err(|error| format!("{}: {error}", path.display()))?;
                sources.push(Source::new(path, text));
            }
        }
    }
    Ok(sources)
}

impl Source {
    fn new(path: PathBuf, text: String) -> Self {
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let (offsets, bytes) = code
            .bytes()
            .enumerate()
            .filter(|(_, byte)| !byte.is_ascii_whitespace())
            .unzip();
        Self {
            path,
            text,
            bytes,
            offsets,
        }
    }

    /// Returns the body of the innermost function around a fragment. It relies on rustfmt, which
    /// closes a function with a brace at the indentation of its signature.
    fn body_around(&self, fragment: &Range<usize>) -> Option<Range<usize>> {
        let text = &self.text;
        let mut keywords = text[..fragment.start].rmatch_indices("fn ");
        keywords.find_map(|(keyword, _)| {
            let line = text[..keyword].rsplit('\n').next()?;
            let modifiers = line.trim_start();
            if modifiers.starts_with("//") {
                return None;
            }
            let indentation = &line[..line.len() - modifiers.len()];
            let start = keyword + text[keyword..].find("{\n")? + 1;
            let end = start + text[start..].find(&format!("\n{indentation}}}\n"))?;
            (start <= fragment.start && fragment.end <= end).then_some(start..end)
        })
    }
}

/// Applies a mutant's `replace` and `by` sections to copies of the functions that they change.
fn mutated_bodies(
    mutant: &Path,
    sources: &[Source],
) -> Result<impl Iterator<Item = (Body, String)>, String> {
    let text = fs::read_to_string(mutant).map_err(|error| error.to_string())?;
    let mut replacements: BTreeMap<Body, Vec<(Range<usize>, String)>> = BTreeMap::new();
    for part in text.split("\nreplace\n").skip(1) {
        let (old, new) = part.split_once("\nby\n").ok_or("a `replace` has no `by`")?;
        let (file, fragment) = find(sources, old)?;
        let Range { start, end } = sources[file]
            .body_around(&fragment)
            .ok_or_else(|| format!("this has to be inside a function:\n{old}"))?;
        let in_body = replacements.entry(Body { file, start, end }).or_default();
        in_body.push((fragment.start - start..fragment.end - start, new.to_owned()));
    }
    if replacements.is_empty() {
        return Err("it replaces nothing".to_owned());
    }
    Ok(replacements.into_iter().map(|(body, mut replacements)| {
        let mut text = sources[body.file].text[body.start..body.end].to_owned();
        replacements.sort_by_key(|(fragment, _)| fragment.start);
        for (fragment, new) in replacements.into_iter().rev() {
            text.replace_range(fragment, &new);
        }
        (body, text)
    }))
}

/// Returns the file index and byte range of a fragment, which must occur exactly once.
fn find(sources: &[Source], old: &str) -> Result<(usize, Range<usize>), String> {
    let wanted: Vec<u8> = old
        .bytes()
        .filter(|byte| !byte.is_ascii_whitespace())
        .collect();
    let Some(first) = wanted.first() else {
        return Err("it replaces an empty text".to_owned());
    };
    let mut found = Vec::new();
    for (index, Source { bytes, offsets, .. }) in sources.iter().enumerate() {
        let starts = bytes
            .iter()
            .enumerate()
            .filter(|(_, byte)| *byte == first)
            .map(|(start, _)| start);
        let matching = starts.filter(|start| bytes[*start..].starts_with(&wanted));
        found.extend(
            matching.map(|start| (index, offsets[start]..offsets[start + wanted.len() - 1] + 1)),
        );
    }
    match &found[..] {
        [range] => Ok(range.clone()),
        offsets => Err(format!(
            "this has to occur once in the sources, and occurs {} times:\n{old}",
            offsets.len()
        )),
    }
}
