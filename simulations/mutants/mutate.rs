//! Applies mutants for mutation testing. README.md explains their purpose, and the `run` script
//! tests them.
//!
//!     mutate TREE             lists the mutants that no longer apply to the sources in this tree
//!     mutate TREE MUTANT      applies one; each changed file is backed up with the suffix `.true`
//!
//! A mutant lists fragments of the protocol's sources and their replacements. Each fragment must
//! occur exactly once, in any file. Whitespace is ignored, so a mutant still applies after code is
//! moved or reformatted.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The directories that contain the protocol's sources.
const SOURCES: [&str; 2] = ["presence-actor/src", "cluster/src"];

/// A source file, with its non-whitespace bytes and the offset of each.
struct Source {
    path: PathBuf,
    text: String,
    bytes: Vec<u8>,
    offsets: Vec<usize>,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match &arguments[..] {
        [tree] => check(Path::new(tree)),
        [tree, mutant] => apply(Path::new(tree), mutant),
        _ => Err("usage: mutate TREE [MUTANT]".to_owned()),
    };
    done.map_or_else(
        |error| {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn check(tree: &Path) -> Result<(), String> {
    let sources = sources(tree)?;
    let files =
        fs::read_dir(tree.join("simulations/mutants")).map_err(|error| error.to_string())?;
    let paths = files.filter_map(|file| Some(file.ok()?.path()));
    let mut mutants: Vec<PathBuf> = paths
        .filter(|path| path.extension().is_some_and(|end| end == "txt"))
        .collect();
    mutants.sort();
    let broken: Vec<String> = mutants
        .iter()
        .filter_map(|mutant| replacements(mutant, &sources).err())
        .collect();
    println!(
        "{} mutants, {} of them cannot be made",
        mutants.len(),
        broken.len()
    );
    if broken.is_empty() {
        Ok(())
    } else {
        Err(broken.join("\n"))
    }
}

fn apply(tree: &Path, mutant: &str) -> Result<(), String> {
    let mut sources = sources(tree)?;
    let mut replacements = replacements(
        &tree
            .join("simulations/mutants")
            .join(mutant)
            .with_extension("txt"),
        &sources,
    )?;
    // Replace from the end, so that earlier offsets stay valid.
    replacements.sort_by_key(|(_, range, _)| std::cmp::Reverse(range.start));
    for (index, range, new) in replacements {
        let Source { path, text, .. } = &mut sources[index];
        let backup = path.with_extension("rs.true");
        if !backup.exists() {
            fs::write(&backup, &*text).map_err(|error| error.to_string())?;
        }
        text.replace_range(range, &new);
        fs::write(&*path, &*text).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The sources of the protocol, without tests.
fn sources(tree: &Path) -> Result<Vec<Source>, String> {
    let mut folders: Vec<PathBuf> = SOURCES.iter().map(|folder| tree.join(folder)).collect();
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        let entries =
            fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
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
}

/// Parses a mutant's `replace` and `by` sections. Returns the file index, byte range and new text
/// of each replacement.
fn replacements(
    mutant: &Path,
    sources: &[Source],
) -> Result<Vec<(usize, Range<usize>, String)>, String> {
    let name = mutant.file_stem().unwrap_or_default().display();
    let text = fs::read_to_string(mutant).map_err(|error| format!("{name}: {error}"))?;
    let mut replacements = Vec::new();
    for part in text.split("\nreplace\n").skip(1) {
        let (old, new) = part
            .split_once("\nby\n")
            .ok_or(format!("{name}: a `replace` has no `by`"))?;
        let (index, range) = find(sources, old).map_err(|error| format!("{name}: {error}"))?;
        replacements.push((index, range, new.to_owned()));
    }
    if replacements.is_empty() {
        Err(format!("{name} replaces nothing"))
    } else {
        Ok(replacements)
    }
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
