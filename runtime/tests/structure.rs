//! Checks the structure of the crates: a module uses only the layers that are listed before its
//! own. Tests and re-exports are exempt.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Each crate's layers, from the lowest to the highest. A layer is a file or folder below `src/`,
/// or several that are joined by `+`. A file belongs to the innermost one that is listed.
const LAYERS: [(&str, &str); 7] = [
    (
        "cluster",
        "primitives keyring config link founding_obstacle event error counters core network \
         encryption gossip net cluster platform",
    ),
    (
        "presence-actor",
        "types collections telemetry simulation format crdts pubsub \
         replica/checks replica/presences replica/store replica/origin replica \
         protocol/event protocol/snapshot_scan protocol/peers protocol/topics protocol \
         api actor",
    ),
    (ROOMS, "application rooms socketio"),
    (LOCKS, "store topology lease wait_queue lock"),
    (
        GAME,
        "copies services key_listener leaderboard actors+matchmaking",
    ),
    (
        "runtime",
        "call config persistence simulation any_presence channel history data node redis_node \
         any_node service backup doctor metrics server start relays api",
    ),
    ("simulations", "shared simulator verification cli+main"),
];

const GAME: &str = "runtime/crates/game";
const LOCKS: &str = "runtime/crates/locks";
const REDIS_BACKEND: &str = "runtime/crates/redis-backend";
const REDIS_PORT: &str = "runtime/crates/redis-port";
const ROOMS: &str = "runtime/crates/rooms";
const RPC: &str = "runtime/crates/rpc";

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

/// Source code without its `pub use` declarations.
fn without_re_exports(code: &str) -> String {
    let mut parts = code.split("\npub use ");
    let first = parts.next();
    let rest = parts.map(|part| part.split_once(';').unwrap().1);
    first.into_iter().chain(rest).collect()
}

/// Returns the uses of a higher layer.
fn layer_violations(src: &Path, layers: &str) -> Vec<String> {
    let layers = layers.split(' ').enumerate();
    let positions: BTreeMap<PathBuf, usize> = layers
        .flat_map(|(position, layer)| layer.split('+').map(move |it| (src.join(it), position)))
        .collect();
    let find_position =
        |module: &Path| module.ancestors().find_map(|it| positions.get(it).copied());
    let position_of = |file: &Path| {
        let position = find_position(&file.with_extension(""));
        position.unwrap_or_else(|| panic!("{} is missing in LAYERS", file.display()))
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
    // A type may be imported through the crate's root, or through the module that contains a layer.
    let definition_position = |path: &[&str]| {
        let is_module = |name: &&&str| name.starts_with(char::is_lowercase);
        let modules = path.iter().take_while(is_module);
        let module = src.join(modules.clone().collect::<PathBuf>());
        let contains_layer = |it: &PathBuf| it.parent() == Some(&module);
        let by_name = path.get(modules.count()).and_then(|name| types.get(name));
        match by_name {
            Some(position) if positions.keys().any(contains_layer) => Some(*position),
            _ => find_position(&module),
        }
    };
    let mut violations = Vec::new();
    for (file, code) in &sources {
        let relative = file.strip_prefix(src).unwrap();
        let code = without_re_exports(code);
        let later = referenced_paths(relative, &code)
            .into_iter()
            .filter(|path| definition_position(path) > Some(position_of(file)));
        violations
            .extend(later.map(|path| format!("{} uses {}", relative.display(), path.join("::"))));
    }
    violations
}

#[test]
fn modules_use_only_those_listed_before_them() {
    let violations = LAYERS.map(|(folder, layers)| layer_violations(&src(folder), layers));
    let mut violations = violations.concat();
    // Every part emits events, and they contain types of the later parts.
    violations.retain(|it| !it.contains("event.rs uses protocol::"));
    assert_eq!(violations, [""; 0]);
}

#[test]
fn an_import_through_the_crate_root_is_checked() {
    let (_, layers) = LAYERS.iter().find(|it| it.0 == "runtime").unwrap();
    let file = Path::new("metrics").join("latency.rs");
    assert_eq!(
        layer_violations(&src("runtime"), &format!("metrics/latency {layers}")),
        [format!("{} uses Node", file.display())]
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

/// The bodies of the top-level items that begin with this text.
fn bodies<'a>(code: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    let items = code.split(head).skip(1);
    items.map(|rest| rest.split("\n}").next().unwrap())
}

#[test]
fn the_fields_of_the_parts_are_private() {
    let protocol = sources(&src("presence-actor").join("protocol"));
    let code: String = protocol.into_iter().map(|(_, code)| code).collect();
    for name in ["Peers", "PubSub"] {
        let head = format!("struct {name} {{");
        let fields = bodies(&code, &head).next().unwrap();
        assert!(identifiers(fields).all(|word| word != "pub"), "{name}");
    }
}

/// The uses that one part of `protocol/` makes of another: of its name, as a module or as a field of
/// `State`, and of the types and methods of `State` that it defines. Methods need no import.
fn uses_of_part(caller: &str, part: &str) -> Vec<String> {
    let protocol = src("presence-actor").join("protocol");
    let name = part.trim_end_matches(".rs");
    let (mut words, mut methods) = (vec![name], Vec::new());
    let definitions = sources(&protocol.join(part));
    for (_, code) in &definitions {
        let types = ["\npub struct ", "\npub enum "].map(|head| code.split(head).skip(1));
        words.extend((types.into_iter().flatten()).filter_map(|it| identifiers(it).next()));
        let functions = bodies(code, "\nimpl State {").flat_map(|it| it.split(" fn ").skip(1));
        methods.extend(functions.filter_map(|it| identifiers(it).next()));
    }
    let mut uses = Vec::new();
    for (file, code) in sources(&protocol.join(caller)) {
        let members = (code.split('.').skip(1)).chain(code.split("::").skip(1));
        let members = members.filter_map(|it| identifiers(it).next());
        let found = identifiers(&code).filter(|it| words.contains(it));
        let found = found.chain(members.filter(|it| methods.contains(it)));
        uses.extend(found.map(|it| format!("{} uses {it}", file.file_name().unwrap().display())));
    }
    uses
}

#[test]
fn raft_is_built_on_atomic_commands_and_the_driver_on_both() {
    for (caller, part) in [
        ("atomic", "consensus"),
        ("atomic", "atomic_driver.rs"),
        ("consensus", "atomic_driver.rs"),
    ] {
        assert_eq!(uses_of_part(caller, part), [""; 0], "{caller} uses {part}");
    }
    let allowed = uses_of_part("consensus", "atomic");
    for found in ["round.rs uses atomic", "round.rs uses execute_queued"] {
        assert!(allowed.iter().any(|it| it == found), "{found}");
    }
}

/// Whether code names a mutable reference to the core or to its replica.
fn has_mutable_core(code: &str) -> bool {
    let words: Vec<&str> = identifiers(code).collect();
    (words.windows(2)).any(|it| matches!(it, ["mut", "State" | "Replica"]))
}

/// The functions with this head that have such a reference in their signature.
fn lenders_of_the_core(head: &str) -> Vec<String> {
    let sources = sources(&src("presence-actor"));
    let functions = sources
        .iter()
        .flat_map(|(_, code)| code.split(head).skip(1));
    let signatures = functions.map(|it| it.split('{').next().unwrap());
    let lenders = signatures.filter(|it| has_mutable_core(it));
    lenders
        .map(|it| identifiers(it).next().unwrap().to_owned())
        .collect()
}

#[test]
fn no_other_crate_gets_mutable_access_to_the_state() {
    for head in ["pub fn ", "pub async fn ", "pub const fn "] {
        assert_eq!(
            lenders_of_the_core(head),
            [""; 0],
            "add a command to `Writer` instead"
        );
    }
    assert!(lenders_of_the_core("pub(crate) fn ").contains(&"write_fair".to_owned()));
    for shell in ["api", "actor"] {
        for (file, code) in sources(&src("presence-actor").join(shell)) {
            assert!(!code.contains("DerefMut"), "{}", file.display());
        }
    }
    let crates = [
        "runtime",
        "runtime/node",
        GAME,
        LOCKS,
        ROOMS,
        REDIS_BACKEND,
        REDIS_PORT,
        RPC,
    ];
    let core_world = src("simulations").join("verification");
    for folder in crates.map(src).into_iter().chain([core_world]) {
        for (file, code) in sources(&folder) {
            assert!(!has_mutable_core(&code), "{}", file.display());
        }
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
        files_with("headcount_presence", &[REDIS_PORT]),
        ["store.rs"]
    );
}

#[test]
fn rosters_and_locks_do_not_use_the_game_crate() {
    let folders = [src("runtime/crates/rosters"), src(LOCKS)];
    for (file, code) in folders.iter().flat_map(|it| sources(it)) {
        assert!(!code.contains("headcount_game"), "{}", file.display());
    }
}

#[test]
fn locks_and_game_features_see_the_core_through_their_store() {
    let exceptions = [
        // A backup is made from the replica of a stopped node.
        ("actors/backups/archive.rs", "presence::protocol::"),
        // These pass a handle from the node to the store, and from the store to the application.
        ("services/mod.rs", "ClusterPresence"),
        ("actors/context.rs", "ClusterPresence"),
    ];
    for (file, code) in [LOCKS, GAME].iter().flat_map(|it| sources(&src(it))) {
        for text in [
            ".shared()",
            "presence::protocol::",
            "presence::replica::",
            "ClusterPresence",
            "ImmediatePresence",
            "Presence as",
        ] {
            let is_allowed = file.starts_with(src(LOCKS).join("store"))
                || exceptions
                    .iter()
                    .any(|it| src(GAME).join(it.0) == file && it.1 == text);
            assert!(
                is_allowed || !code.contains(text),
                "{} uses {text}: add a method to `Store`",
                file.display()
            );
        }
    }
}

/// Whether a string literal begins like a reserved name, and not like a message or a module path.
fn has_reserved_literal(code: &str) -> bool {
    code.match_indices("headcount:").any(|(start, prefix)| {
        let openings = ["\"", "\"\\0", "\"?", "}"];
        openings.iter().any(|it| code[..start].ends_with(it))
            && !code[start + prefix.len()..].starts_with([' ', ':'])
    })
}

#[test]
fn reserved_names_are_defined_in_one_table() {
    let crates = [
        "presence-actor",
        "runtime",
        "runtime/bevy",
        "runtime/node",
        GAME,
        LOCKS,
        ROOMS,
        REDIS_BACKEND,
        REDIS_PORT,
        RPC,
    ];
    let all = crates.iter().flat_map(|it| sources(&src(it)));
    let files: Vec<PathBuf> = all
        // A message may quote the prefix.
        .filter(|(_, code)| has_reserved_literal(&code.replace("\\\"", "")))
        .map(|(file, _)| file)
        .collect();
    assert_eq!(
        files,
        [src("presence-actor").join("types/reserved_keys.rs")]
    );
}

#[test]
fn reserved_literals_are_distinguished_from_messages_and_paths() {
    for (code, is_reserved) in [
        (r#"b"headcount:lock:1:""#, true),
        (r#"["headcount:", category]"#, true),
        (r#"format!("\0headcount:to:{node}")"#, true),
        (r#"format!("{prefix}headcount:disks")"#, true),
        (r#""headcount: warning""#, false),
        (r#""headcount::leave""#, false),
    ] {
        assert_eq!(has_reserved_literal(code), is_reserved, "{code}");
    }
}

/// These panic outside tokio. `headcount_cluster::platform::executor` has replacements.
#[test]
fn code_that_users_poll_takes_no_timer_or_task_from_tokio() {
    let crates = ["presence-actor", GAME, LOCKS, ROOMS, REDIS_BACKEND, RPC];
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
        GAME,
        LOCKS,
        ROOMS,
        REDIS_BACKEND,
        REDIS_PORT,
        RPC,
        "simulations",
    ];
    assert_eq!(
        files_with("unsafe_code", &crates),
        ["winsock.rs", "actor_future.rs", "current.rs", "mod.rs"]
    );
    assert!(
        include_str!("../../simulations/src/shared/entropy/hooks/mod.rs").contains("unsafe_code")
    );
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

/// The files of the tests in simulated clusters, with their code.
fn simulated_tests() -> Vec<(PathBuf, String)> {
    let folders = ["runtime/tests/simulated", "simulations/tests/worlds"];
    let files = folders.map(|it| rust_files(src(it).parent().unwrap()));
    assert!(files.iter().all(|it| !it.is_empty()));
    let with_code = |file| (PathBuf::clone(file), fs::read_to_string(file).unwrap());
    files.iter().flatten().map(with_code).collect()
}

/// Whether code selects seeds in a way that can leave out a failing one.
fn picks_seeds(code: &str) -> bool {
    let code: String = code.split_whitespace().collect();
    let after = |call| code.split(call).skip(1);
    let is_from_zero = |rest: &str| {
        let next = rest.split_once(')').map_or("", |it| it.1);
        rest.starts_with("0..") && ![".chain(", ".skip"].iter().any(|it| next.starts_with(it))
    };
    // `dns_seeds(` and `.seeds(` are about seed nodes.
    let ranges = code.match_indices("seeds(").filter(|(at, _)| {
        let before = &code[..*at];
        !before.ends_with(['.', '_'])
    });
    let mut ranges = ranges.map(|(at, call)| &code[at + call.len()..]);
    let mut literals = after("Simulation::new(").chain(after(".seed("));
    let is_chosen = |rest: &str| {
        let literal = rest.split(')').next().unwrap().replace('_', "");
        literal.parse::<u64>().is_ok_and(|seed| seed > 1)
    };
    !ranges.all(is_from_zero)
        || !after("seeds_with(").all(is_from_zero)
        || literals.any(is_chosen)
        || code.contains("seeds::from_env")
}

#[test]
fn simulated_tests_run_the_seeds_from_zero() {
    for (file, code) in simulated_tests() {
        // The tests of the simulator itself need certain histories.
        let tests_simulator = (file.iter()).any(|it| it == "exploration" || it == "simulator");
        assert!(
            tests_simulator || !picks_seeds(&code),
            "{} picks its seeds. Use a range from 0, add others with `seeds_with`, and list a fault \
             that you cannot fix in simulations/open-failures.toml",
            file.display()
        );
    }
}

#[test]
fn picked_seeds_are_distinguished_from_ranges() {
    for picked in [
        "for seed in seeds(1..4) {",
        "seeds(0..3)\n    .chain([19])",
        "seeds_with(2..4, &[])",
        "Simulation::new(8)",
        "Simulation::of(NAMES).seed(1_000)",
    ] {
        assert!(picks_seeds(picked), "{picked}");
    }
    assert!(!picks_seeds(
        r#"seeds(0..4).zip(cases); seeds_with(0..2, &[(19, "why")]); Simulation::new(1).seeds(["a"])"#
    ));
}

#[test]
fn each_open_failure_names_a_test_and_a_known_limit() {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Failure {
        test: String,
        message: String,
        rate: String,
        known_limit: String,
        loses_data: bool,
    }
    let read = |path| fs::read_to_string(src(path).parent().unwrap()).unwrap();
    let (list, limits) = (
        read("simulations/open-failures.toml"),
        read("docs/concepts/known-limits.md"),
    );
    let tables: BTreeMap<String, Vec<Failure>> = toml::from_str(&list).unwrap();
    let tests = simulated_tests();
    let regressions = read("simulations/src/verification/regressions.rs");
    for it in tables.values().flatten() {
        // The checks read the file without a TOML parser.
        let entry = format!(
            "[[failure]]\ntest = \"{}\"\nmessage = \"{}\"\nrate = \"{}\"\nknown_limit = \"{}\"\nloses_data = {}\n",
            it.test, it.message, it.rate, it.known_limit, it.loses_data
        );
        assert!(list.contains(&entry), "write it as\n{entry}");
        assert!(!it.message.is_empty() && !it.rate.is_empty(), "{entry}");
        let name = it.test.rsplit("::").next().unwrap();
        let function = format!("fn {name}(");
        assert!(
            tests.iter().any(|(_, code)| code.contains(&function))
                || regressions.contains(&format!(" {name} = ")),
            "no such test:\n{entry}"
        );
        assert!(
            limits.contains(&format!("# {}\n", it.known_limit)),
            "no such known limit:\n{entry}"
        );
    }
}

#[test]
fn the_checks_name_each_example_that_has_tests() {
    let read = |path| fs::read_to_string(src(path).parent().unwrap()).unwrap();
    let manifest: toml::Table = toml::from_str(&read("examples/Cargo.toml")).unwrap();
    let examples = manifest["example"].as_array().unwrap();
    for example in examples.iter().filter(|it| it.get("test").is_some()) {
        let flag = format!("--example {}", example["name"].as_str().unwrap());
        assert!(read("checks/suites.sh").contains(&flag), "add `{flag}`");
    }
}
