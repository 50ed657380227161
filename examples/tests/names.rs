//! Checks that the former name of a renamed concept appears only where compatibility needs it.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::fs;
use std::path::Path;

struct Rename {
    former: &'static [&'static str],
    current: &'static str,
    /// The files and folders that keep the former name working, or test that it does.
    kept_in: &'static [&'static str],
}

const RENAMES: &[Rename] = &[
    Rename {
        former: &["homed", "Homed", "HOMED"],
        current: "atomic",
        kept_in: &[
            "presence-actor/src/api/presence.rs",
            "runtime/src/any_presence/mod.rs",
            "presence-actor/src/protocol/atomic/calls.rs",
            "presence-actor/src/types/error.rs",
            "presence-actor/src/api/handle/commands.rs",
            "presence-actor/src/types/limits.rs",
            "runtime/node/lib/options.ts",
            "runtime/crates/redis-backend/src/commands.rs",
            "runtime/crates/redis-port/src/commands/admin/introspection.rs",
            "runtime/node/lib/data/presence.ts",
            "runtime/node/test/node/node.test.mjs",
            "runtime/src/config",
            "runtime/src/server/admin/console/request.rs",
            "runtime/tests/conformance/coverage.rs",
            "runtime/tests/resp/manual.rs",
            "simulations/src/shared/generator/mod.rs",
            "simulations/src/shared/plan",
            "simulations/src/verification/sometimes/mod.rs",
        ],
    },
    Rename {
        former: &["fleet", "Fleet", "FLEET"],
        current: "cluster",
        kept_in: &[
            "cluster/src/config.rs",
            "presence-actor/src/types/limits.rs",
            "runtime/node/lib/options.ts",
            "runtime/node/test/node/node.test.mjs",
            "runtime/src/bin/headcount/args.rs",
            "runtime/src/config",
            "runtime/src/node/builder.rs",
            "runtime/src/server/http/dashboard/states.js",
            "runtime/src/server/http/status.rs",
            "runtime/tests/dashboard/play",
        ],
    },
    Rename {
        former: &["ranking(", "Ranking"],
        current: "leaderboard",
        kept_in: &[
            "runtime/crates/game/src/leaderboard/mod.rs",
            "runtime/src/lib.rs",
            "runtime/src/node/mod.rs",
        ],
    },
    Rename {
        former: &["carried out", ".may_have_been_carried_out"],
        current: "executed",
        kept_in: &["presence-actor/src/types/error.rs"],
    },
    Rename {
        former: &["GoneReason::WrittenOff"],
        current: "GoneReason::Forgotten",
        kept_in: &[],
    },
    Rename {
        former: &["Activity::Rows"],
        current: "Activity::Entries",
        kept_in: &[],
    },
    Rename {
        former: &[".given_up()"],
        current: "timed_out",
        kept_in: &[],
    },
    Rename {
        former: &["::drawn"],
        current: "random",
        kept_in: &[],
    },
];

/// The files and folders that may use any former name.
const EXEMPT: &[&str] = &[
    "docs/guides/operate/upgrading.md",
    "examples/tests/names.rs",
    "presence-actor/src/protocol/tests", // a literal of `Limits` must name its fields
    "runtime/tests/cluster_process/operations/upgrade.rs",
    "runtime/tests/nodes/former_names.rs",
    "runtime/tests/released",
];

const CHECKED: &[&str] = &[
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "Dockerfile",
    "README.md",
    "cluster",
    "docs",
    "examples",
    "presence-actor",
    "runtime",
    "simulations",
];

const BUILD_FOLDERS: &[&str] = &["dist", "node_modules", "obj", "target"];

#[test]
fn former_names_appear_only_where_compatibility_needs_them() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let found: Vec<String> = CHECKED
        .iter()
        .flat_map(|path| uses_below(root, Path::new(path)))
        .collect();
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn a_file_that_keeps_one_former_name_may_not_use_another() {
    assert_eq!(
        uses_in(Path::new("cluster/src/config.rs"), "fleet_size, homed()"),
        ["cluster/src/config.rs: write `atomic` instead of `homed`"]
    );
}

fn uses_below(root: &Path, path: &Path) -> Vec<String> {
    if is_within(path, EXEMPT) || BUILD_FOLDERS.iter().any(|name| path.ends_with(name)) {
        return Vec::new();
    }
    let absolute = root.join(path);
    if absolute.is_dir() {
        return fs::read_dir(absolute)
            .unwrap()
            .flat_map(|entry| uses_below(root, &path.join(entry.unwrap().file_name())))
            .collect();
    }
    // Binary files are skipped.
    let text = String::from_utf8(fs::read(absolute).unwrap()).unwrap_or_default();
    uses_in(path, &text)
}

fn uses_in(file: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for rename in RENAMES.iter().filter(|it| !is_within(file, it.kept_in)) {
        for former in rename.former.iter().filter(|it| text.contains(**it)) {
            found.push(format!(
                "{}: write `{}` instead of `{former}`",
                file.display(),
                rename.current
            ));
        }
    }
    found
}

fn is_within(path: &Path, places: &[&str]) -> bool {
    places.iter().any(|place| path.starts_with(place))
}
