//! Holds the list "Layout" in a crate's `lib.rs` to its word: a part uses only parts that stand before it there.
//!
//! A part is a folder or a file below `src/`. Tests may use what they like, and a re-export is no use.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::fs;
use std::path::{Path, PathBuf};

/// The sources below a path, without tests and comments.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    if path.file_stem().unwrap() == "tests" {
        return Vec::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect();
    }
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    vec![(path.to_owned(), code.lines().flat_map(|line| [line.split("//").next().unwrap(), "\n"]).collect())]
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// What follows `crate::` in a source: modules, and types that the crate's root exports.
fn named(code: &str) -> impl Iterator<Item = &str> {
    code.split("crate::").skip(1).flat_map(|path| match path.strip_prefix('{') {
        Some(list) => words(list.split(';').next().unwrap()).take(usize::MAX),
        None => words(path).take(1),
    })
}

fn src(folder: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(folder).join("src")
}

/// The arrows that point against a layout.
fn upwards(src: &Path, layout: &str) -> Vec<String> {
    let list = layout.lines().filter(|line| line.starts_with("//! - ") || line.starts_with("//!   "));
    let names = list.flat_map(|line| line.split('`').skip(1).step_by(2));
    let parts: Vec<PathBuf> = names.map(|name| src.join(name).with_extension("")).collect();
    let place_of = |file: &Path| {
        let place = file.with_extension("").ancestors().find_map(|path| parts.iter().position(|part| part == path));
        place.unwrap_or_else(|| panic!("{} is missing in the layout of lib.rs", file.display()))
    };
    let mut sources = sources(src);
    sources.retain(|(file, _)| *file != src.join("lib.rs") && !file.starts_with(src.join("bin")));
    let home_of = |name: &str| {
        let heads = ["struct", "enum", "trait"].map(|kind| [' ', '<'].map(|next| format!("pub {kind} {name}{next}")));
        let defined = || sources.iter().find(|(_, code)| heads.iter().flatten().any(|head| code.contains(head)));
        let module = name.starts_with(char::is_lowercase).then(|| place_of(&src.join(name)));
        module.or_else(|| defined().map(|(file, _)| place_of(file)))
    };
    let mut arrows = Vec::new();
    for (file, code) in &sources {
        let later = named(code).filter(|name| home_of(name) > Some(place_of(file)));
        arrows.extend(later.map(|name| format!("{} uses {name}", file.strip_prefix(src).unwrap().display())));
    }
    arrows
}

#[test]
fn parts_use_only_what_stands_before_them() {
    for src in ["presence-actor", "runtime"].map(src) {
        let arrows = upwards(&src, &fs::read_to_string(src.join("lib.rs")).unwrap());
        assert!(arrows.is_empty(), "against the layout of lib.rs in {}: {arrows:#?}", src.display());
    }
}

#[test]
fn an_arrow_through_the_root_of_the_crate_is_seen() {
    let layout = format!("//! - `counts`\n{}", include_str!("../src/lib.rs"));
    assert_eq!(upwards(&src("runtime"), &layout), ["counts.rs uses NodeStats"]);
}

#[test]
fn the_replica_knows_no_other_part_of_the_core() {
    for (file, code) in sources(&src("presence-actor").join("core/replica")) {
        let beyond = words(&code).find(|word| ["State", "homed", "peer", "topics"].contains(word));
        assert_eq!(beyond, None, "{}", file.display());
    }
}
