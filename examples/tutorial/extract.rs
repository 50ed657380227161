//! Build script that extracts the project of `docs/tutorial/rust.md`, as it is after each step, into
//! `$OUT_DIR/step1` and so on, and that of `lobby.md` into `$OUT_DIR/lobby`. A page is the only copy of
//! its code, so it cannot differ from what is tested.
//!
//! A code block is a file if the text before it ends with the file's path in backticks and a colon.
//! A `diff` block edits the file, and each of its hunks must match exactly one place.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs, io};

const PAGE: &str = "../docs/tutorial/rust.md";
const LOBBY: &str = "../docs/tutorial/lobby.md";

const GUIDE: &str = "../docs/start/simulation.md";
const EXPLORATIONS: &str = "../docs/guides/simulation/explorations.md";
const README: &str = "../README.md";

fn main() -> io::Result<()> {
    if env::var_os("CARGO_FEATURE_TUTORIAL").is_none() {
        println!("cargo::rerun-if-changed=tutorial/extract.rs");
        return Ok(());
    }
    println!("cargo::rerun-if-changed={PAGE}");
    let page = fs::read_to_string(PAGE)?.replace("\r\n", "\n");
    let out = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    extract_simulations(Path::new(&out))?;
    extract_lobby(Path::new(&out))?;
    let mut files = BTreeMap::new();
    for (number, step) in page.split("\n## Step ").enumerate().skip(1) {
        apply_step(&mut files, step);
        write_project(&Path::new(&out).join(format!("step{number}")), &files)?;
    }
    Ok(())
}

fn write_project(directory: &Path, files: &BTreeMap<&str, String>) -> io::Result<()> {
    for (name, text) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().expect("it is below OUT_DIR"))?;
        let text = text.replace("#[test]", "#[test]\n#[ignore = \"slow\"]");
        fs::write(path, text)?;
    }
    Ok(())
}

/// Writes the lobby as it is, and with the bug that its page plants.
fn extract_lobby(out: &Path) -> io::Result<()> {
    println!("cargo::rerun-if-changed={LOBBY}");
    let page = fs::read_to_string(LOBBY)?.replace("\r\n", "\n");
    let mut files = BTreeMap::new();
    apply_step(&mut files, &page);
    write_project(&out.join("lobby"), &files)?;
    let expected = "#[should_panic(expected = \"needs calls that fail\")]\nfn logouts";
    for (name, old, new) in [
        (
            "src/last_seen.rs",
            "tracing::warn!(\"the event will return: {error}\")",
            "return Err(error)",
        ),
        ("src/simulation.rs", "run(0..3)", "run(0..30)"),
        ("src/simulation.rs", "fn logouts", expected),
    ] {
        let code = files.get_mut(name).expect("the page has this file");
        assert_eq!(code.matches(old).count(), 1, "{LOBBY} must have one {old}");
        *code = code.replace(old, new);
    }
    write_project(&out.join("lobby_with_bug"), &files)
}

/// Writes the programs that are simulated: that of the simulation guide, as it is and with its planted
/// bug, and the README's. The shop of the page on explorations gets the bug that the page names.
fn extract_simulations(out: &Path) -> io::Result<()> {
    let subscribe = "    let mut inbox = inbox_of(&me).subscribe().await?;\n";
    let track = "    let mut _session = online.track(&me, &()).await?;\n";
    let (in_order, swapped) = ([subscribe, track].concat(), [track, subscribe].concat());
    let as_function = ("#[test]\nfn", "pub(super) fn");
    let variants: [(_, _, &[(&str, &str)]); 4] = [
        (
            "guide.rs",
            GUIDE,
            &[as_function, (".run(0..64)", ".run(0..4)")],
        ),
        (
            "guide_with_bug.rs",
            GUIDE,
            &[as_function, (&in_order, &swapped)],
        ),
        (
            "readme.rs",
            README,
            &[("#[tokio::main]\nasync", "pub(super) async")],
        ),
        (
            "shop_with_a_race.rs",
            EXPLORATIONS,
            &[
                ("use std::collections", "{use std::collections"),
                (
                    "set_nx(format!(\"item:{item}\"), \"sold\").await.ok()?;",
                    "get(format!(\"item:{item}\")).await.ok()?.is_none();",
                ),
                (
                    "stream.write_u8(",
                    "presence.set(format!(\"item:{item}\"), \"sold\").await.ok()?; stream.write_u8(",
                ),
                (".run(0..2);", ".run(0..30)}"),
            ],
        ),
    ];
    for (name, path, replacements) in variants {
        println!("cargo::rerun-if-changed={path}");
        let page = fs::read_to_string(path)?.replace("\r\n", "\n");
        let example = page.split("```").find_map(|it| it.strip_prefix("rust\n"));
        let mut code = example.expect("the page has an example").to_owned();
        for (old, new) in replacements {
            assert_eq!(code.matches(old).count(), 1, "{path} must have one {old}");
            code = code.replace(old, new);
        }
        fs::write(out.join(name), code)?;
    }
    Ok(())
}

fn apply_step<'a>(files: &mut BTreeMap<&'a str, String>, step: &'a str) {
    let parts: Vec<&str> = step.split("```").collect();
    for [prose, block] in parts.as_chunks().0 {
        let (language, code) = block.split_once('\n').expect("a block has lines");
        let label = prose.trim_end().strip_suffix("`:");
        match (label.and_then(|it| it.rsplit('`').next()), language) {
            (Some(name), "diff") => {
                let file = files.get_mut(name).expect("an edited file exists");
                code.split("@@\n").for_each(|hunk| apply_hunk(file, hunk));
            }
            (Some(name), _) => drop(files.insert(name, code.to_owned())),
            (None, "sh" | "text") => {}
            (None, _) => panic!("the page does not name the file of this block:\n{code}"),
        }
    }
}

fn apply_hunk(file: &mut String, hunk: &str) {
    let without = |mark| -> String {
        let kept = hunk.lines().filter(|line| !line.starts_with(mark));
        kept.flat_map(|line| [line.get(1..).unwrap_or_default(), "\n"])
            .collect()
    };
    let before = without('+');
    let places = file.matches(&before).count();
    assert_eq!(places, 1, "in {PAGE}, this must match one place:\n{hunk}");
    *file = file.replace(&before, &without('-'));
}
