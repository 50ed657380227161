//! Checks the "Layout" list in a crate's `lib.rs`: a module may use only those listed before it.
//!
//! Each item names a folder or a file below `src/`. Tests and re-exports are exempt.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The sources below a path, without tests and comments.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    if path.file_stem().unwrap() == "tests" {
        return Vec::new();
    }
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .flat_map(|entry| sources(&entry.unwrap().path()))
            .collect();
    }
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    vec![(
        path.to_owned(),
        code.lines()
            .flat_map(|line| [line.split("//").next().unwrap(), "\n"])
            .collect(),
    )]
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// Expands the path at the start of `text`, which may contain braces as in a `use`, into full
/// paths.
fn expand<'a>(text: &mut &'a str, mut path: Vec<&'a str>) -> Vec<Vec<&'a str>> {
    loop {
        *text = text.trim_start();
        if let Some(list) = text.strip_prefix('{') {
            *text = list;
            let mut paths = Vec::new();
            loop {
                paths.extend(expand(text, path.clone()));
                let (item_end, rest) = text.split_at(text.find([',', '}']).unwrap() + 1);
                *text = rest;
                if item_end.ends_with('}') {
                    return paths;
                }
            }
        }
        let (name, rest) = text.split_at(
            text.find(|c: char| !c.is_alphanumeric() && c != '_')
                .unwrap(),
        );
        if name.is_empty() {
            return Vec::new();
        }
        path.push(name);
        *text = rest.strip_prefix("::").unwrap_or(rest);
        if !rest.starts_with("::") || text.starts_with(['<', '*']) {
            return vec![path];
        }
    }
}

/// The paths that a source names with `crate::` or `super::`, each relative to the root of the
/// crate.
fn referenced_paths<'a>(file: &'a Path, code: &'a str) -> Vec<Vec<&'a str>> {
    let module = file
        .iter()
        .map(|name| name.to_str().unwrap().trim_end_matches(".rs"))
        .filter(|name| *name != "mod");
    let starts = code
        .match_indices("crate::")
        .chain(code.match_indices("super::"))
        .map(|(start, _)| start);
    let starts = starts.filter(|start| !code[..*start].ends_with("::"));
    let resolve = |path: Vec<&'a str>| {
        let mut resolved: Vec<&str> = module.clone().collect();
        for name in path {
            match name {
                "crate" => resolved.clear(),
                "super" => drop(resolved.pop()),
                name => resolved.push(name),
            }
        }
        resolved
    };
    starts
        .flat_map(|start| expand(&mut &code[start..], Vec::new()))
        .map(resolve)
        .collect()
}

fn src(folder: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .join(folder)
        .join("src")
}

/// Returns the dependencies that violate a layout.
fn layout_violations(src: &Path, layout: &str) -> Vec<String> {
    let list = layout
        .lines()
        .filter(|line| line.starts_with("//! - ") || line.starts_with("//!   "));
    let names = list.flat_map(|line| line.split('`').skip(1).step_by(2));
    let parts: Vec<PathBuf> = names
        .map(|name| src.join(name).with_extension(""))
        .collect();
    let position_of = |file: &Path| {
        let position = file
            .with_extension("")
            .ancestors()
            .find_map(|path| parts.iter().position(|part| part == path));
        position.unwrap_or_else(|| panic!("{} is missing in the layout of lib.rs", file.display()))
    };
    let mut sources = sources(src);
    sources.retain(|(file, _)| *file != src.join("lib.rs") && !file.starts_with(src.join("bin")));
    let mut types = BTreeMap::new();
    for (file, code) in &sources {
        let definitions = ["pub struct ", "pub enum ", "pub trait "]
            .into_iter()
            .flat_map(|head| code.split(head).skip(1));
        for name in definitions.filter_map(|definition| identifiers(definition).next()) {
            types.entry(name).or_insert_with(|| position_of(file));
        }
    }
    let definition_position = |path: &[&str]| match *path.first()? {
        module if module.starts_with(char::is_lowercase) => {
            Some(position_of(&src.join(path.join("/"))))
        }
        name => types.get(name).copied(),
    };
    let mut violations = Vec::new();
    for (file, code) in &sources {
        let relative = file.strip_prefix(src).unwrap();
        let later = referenced_paths(relative, code)
            .into_iter()
            .filter(|path| definition_position(path) > Some(position_of(file)));
        violations
            .extend(later.map(|path| format!("{} uses {}", relative.display(), path.join("::"))));
    }
    violations
}

#[test]
fn modules_use_only_those_listed_before_them() {
    for src in [
        "cluster",
        "presence-actor",
        "runtime",
        "runtime/game",
        "runtime/rooms",
    ]
    .map(src)
    {
        let violations = layout_violations(&src, &fs::read_to_string(src.join("lib.rs")).unwrap());
        assert!(
            violations.is_empty(),
            "against the layout of lib.rs in {}: {violations:#?}",
            src.display()
        );
    }
}

#[test]
fn an_import_through_the_crate_root_is_checked() {
    let layout = format!(
        "//! - `metrics/metric_names`\n{}",
        include_str!("../src/lib.rs")
    );
    let file = Path::new("metrics").join("metric_names.rs");
    assert_eq!(
        layout_violations(&src("runtime"), &layout),
        [format!("{} uses NodeStats", file.display())]
    );
}

#[test]
fn nested_and_relative_imports_are_resolved() {
    let code = "use crate::{Node, game::{rooms::Rooms as R, lease,}};\nuse \
                super::super::rpc::*;\nsuper::actors::f();\n";
    let paths: Vec<String> = referenced_paths(Path::new("game/lock.rs"), code)
        .iter()
        .map(|path| path.join("::"))
        .collect();
    assert_eq!(
        paths,
        [
            "Node",
            "game::rooms::Rooms",
            "game::lease",
            "rpc",
            "game::actors::f"
        ]
    );
}

#[test]
fn the_replica_knows_no_other_part_of_the_core() {
    for (file, code) in sources(&src("presence-actor").join("core/replica")) {
        let beyond = identifiers(&code).find(|word| ["State", "peer", "topics"].contains(word));
        assert_eq!(beyond, None, "{}", file.display());
        let module = file.strip_prefix(src("presence-actor")).unwrap();
        let paths = referenced_paths(module, &code);
        let atomic = paths
            .iter()
            .find(|path| path.starts_with(&["core", "atomic"]));
        assert_eq!(atomic, None, "{}", file.display());
    }
}

/// The parts of the core, in the order of the table in `ARCHITECTURE.md`.
const CORE_PARTS: [&str; 4] = ["replica", "snapshot_scan", "peers", "topics"];

/// The sources of the core, with paths relative to its folder.
fn core_sources() -> Vec<(PathBuf, String)> {
    let core = src("presence-actor").join("core");
    let relative = |(file, code): (PathBuf, _)| (file.strip_prefix(&core).unwrap().into(), code);
    sources(&core).into_iter().map(relative).collect()
}

/// What a file of the core uses although its part may not.
fn forbidden_uses(file: &Path, code: &str) -> Vec<String> {
    let module = file.with_extension("");
    let Some(position) = CORE_PARTS.iter().position(|it| module.starts_with(it)) else {
        return Vec::new();
    };
    let is_allowed = |path: &[&str]| match path {
        ["core", part, ..] => {
            CORE_PARTS[..=position].contains(part)
                || ["Replica", "event", "StateEvent"].contains(part)
        }
        _ => true,
    };
    let file = Path::new("core").join(file);
    let paths = referenced_paths(&file, code).into_iter();
    let state = identifiers(code).find(|word| *word == "State");
    paths
        .filter(|path| !is_allowed(path))
        .map(|path| path.join("::"))
        .chain(state.map(str::to_owned))
        .collect()
}

#[test]
fn a_part_of_the_core_uses_only_earlier_parts() {
    let sources = core_sources();
    for part in CORE_PARTS {
        let mut modules = sources.iter().map(|(file, _)| file.with_extension(""));
        assert!(modules.any(|it| it.starts_with(part)), "{part} has moved");
    }
    for (file, code) in sources {
        let uses = forbidden_uses(&file, &code);
        assert!(uses.is_empty(), "{} uses {uses:?}", file.display());
    }
}

#[test]
fn a_use_of_state_or_of_a_later_part_is_found() {
    for (file, code) in [
        ("topics/gaps.rs", "impl State {}"),
        ("peers/peer.rs", "use crate::core::topics::PubSub;"),
        ("snapshot_scan.rs", "use super::atomic::AtomicState;"),
    ] {
        assert_eq!(forbidden_uses(Path::new(file), code).len(), 1, "{file}");
    }
}

/// The bodies of the top-level items that begin with this text.
fn bodies<'a>(code: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    let items = code.split(head).skip(1);
    items.map(|rest| rest.split("\n}").next().unwrap())
}

#[test]
fn the_fields_of_the_parts_are_private() {
    let code: String = core_sources().into_iter().map(|(_, code)| code).collect();
    for name in ["Peers", "PubSub"] {
        let head = format!("struct {name} {{");
        let fields = bodies(&code, &head).next().unwrap();
        assert!(identifiers(fields).all(|word| word != "pub"), "{name}");
    }
}

/// The files in these crates whose code contains a text.
fn files_with(text: &str, crates: &[&str]) -> Vec<String> {
    let all = crates.iter().flat_map(|it| sources(&src(it)));
    let matching = all.filter(|(_, code)| code.contains(text));
    let name = |(file, _): (PathBuf, _)| file.file_name().unwrap().display().to_string();
    matching.map(name).collect()
}

#[test]
fn the_redis_protocol_server_sees_the_store_through_one_file() {
    assert_eq!(
        files_with("headcount_presence", &["runtime/resp"]),
        ["store.rs"]
    );
}

#[test]
fn game_features_see_the_core_through_their_store() {
    let src = src("runtime/game");
    let exceptions = [
        // A backup is made from the replica of a stopped node.
        ("actors/backups/archive.rs", "core::"),
        // These pass a handle from the node to the store, and from the store to the application.
        ("lease/mod.rs", "ClusterPresence"),
        ("actors/context.rs", "ClusterPresence"),
    ];
    for (file, code) in sources(&src) {
        let file = file.strip_prefix(&src).unwrap();
        for text in [
            ".shared()",
            "core::",
            "ClusterPresence",
            "ImmediatePresence",
            "Presence as",
        ] {
            let is_allowed = file.starts_with("store")
                || exceptions
                    .iter()
                    .any(|it| (Path::new(it.0), it.1) == (file, text));
            // `Score::` is not `core::`.
            let is_used = code.replace("Score::", "").contains(text);
            assert!(
                is_allowed || !is_used,
                "{} uses {text}: add a method to `Store`",
                file.display()
            );
        }
    }
}

/// These panic outside tokio. `headcount_cluster::executor` has replacements.
#[test]
fn code_that_users_poll_takes_no_timer_or_task_from_tokio() {
    let crates = [
        "presence-actor",
        "runtime/game",
        "runtime/rooms",
        "runtime/redis",
        "runtime/rpc",
    ];
    let folders = crates
        .map(src)
        .into_iter()
        .chain([src("runtime").join("node")]);
    for (file, code) in folders.flat_map(|folder| sources(&folder)) {
        for (start, _) in code.match_indices("tokio::") {
            for path in expand(&mut &code[start..], Vec::new()) {
                let needs_runtime = ["spawn", "sleep", "sleep_until", "timeout", "timeout_at"];
                assert!(
                    !needs_runtime.contains(path.last().unwrap()),
                    "{} uses {path:?}",
                    file.display()
                );
            }
        }
    }
}

#[test]
fn only_four_modules_outside_the_native_module_allow_unsafe_code() {
    let crates = [
        "cluster",
        "presence-actor",
        "runtime",
        "runtime/game",
        "runtime/grouping",
        "runtime/rooms",
        "runtime/redis",
        "runtime/resp",
        "runtime/rpc",
        "simulations",
    ];
    assert_eq!(
        files_with("unsafe_code", &crates),
        ["winsock.rs", "actor_future.rs", "current.rs", "mod.rs"]
    );
    assert!(include_str!("../../simulations/src/entropy/hooks/mod.rs").contains("unsafe_code"));
}

/// The Rust files below a path, including tests.
fn rust_files(path: &Path) -> Vec<PathBuf> {
    if path.extension().is_some_and(|it| it == "rs") {
        return vec![path.to_owned()];
    }
    if !path.is_dir() || path.ends_with("node_modules") {
        return Vec::new();
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| rust_files(&entry.unwrap().path()))
        .collect()
}

#[test]
fn no_module_is_included_by_its_path() {
    for folder in [
        "cluster",
        "examples",
        "presence-actor",
        "runtime",
        "simulations",
    ] {
        let files = rust_files(src(folder).parent().unwrap());
        assert!(!files.is_empty(), "{folder}");
        for file in files {
            let code = fs::read_to_string(&file).unwrap();
            let mut attributes = code.lines().filter_map(|it| it.trim().strip_prefix("#["));
            assert!(
                !attributes.any(|it| it.starts_with("path") || it.contains(", path =")),
                "{} includes a module by its path: move it to `cluster-harness` or `runtime-harness`",
                file.display()
            );
        }
    }
}

/// Cargo allows one Lua in a program, so this default would break servers that embed their own.
#[test]
fn lua_is_not_a_default_feature() {
    let mut manifest = include_str!("../Cargo.toml").lines();
    let defaults = manifest.find(|line| line.starts_with("default = "));
    assert!(!defaults.unwrap().contains("lua"));
}

#[test]
fn the_crate_root_lists_each_of_its_names_under_a_task() {
    let root = include_str!("../src/lib.rs");
    let table: String = root.lines().filter(|line| line.contains(" | ")).collect();
    let mut listed = 0;
    for (start, head) in root.match_indices("\npub use ") {
        let attribute = root[..start].lines().last().unwrap();
        if attribute.starts_with("#[doc(hidden)]") {
            continue;
        }
        for path in expand(&mut &root[start + head.len()..], Vec::new()) {
            let name = path.last().unwrap();
            assert!(
                table.contains(&format!("[`{name}`]")) || table.contains(&format!("[`{name}::")),
                "{name} is missing in the table of lib.rs"
            );
            listed += 1;
        }
    }
    assert!(listed > 100, "the re-exports were found");
}
