//! Build script that extracts the project of `docs/tutorial/rust.md`, as it is after each step, into
//! `$OUT_DIR/step1` and so on. The page is the only copy of that code, so it cannot differ from
//! what is tested.
//!
//! A code block is a file if the text before it ends with the file's path in backticks and a colon.
//! A `diff` block edits the file, and each of its hunks must match exactly one place.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs, io};

const PAGE: &str = "../docs/tutorial/rust.md";

const GUIDE: &str = "../docs/start/simulation.md";

fn main() -> io::Result<()> {
    if env::var_os("CARGO_FEATURE_TUTORIAL").is_none() {
        println!("cargo::rerun-if-changed=tutorial/extract.rs");
        return Ok(());
    }
    println!("cargo::rerun-if-changed={PAGE}");
    let page = fs::read_to_string(PAGE)?.replace("\r\n", "\n");
    let out = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    extract_guide(Path::new(&out))?;
    let mut files = BTreeMap::new();
    for (number, step) in page.split("\n## Step ").enumerate().skip(1) {
        apply_step(&mut files, step);
        for (name, text) in &files {
            let path = Path::new(&out).join(format!("step{number}/{name}"));
            fs::create_dir_all(path.parent().expect("it is below OUT_DIR"))?;
            fs::write(path, text)?;
        }
    }
    Ok(())
}

/// Writes the exploration of the simulation guide as a block, once as it is and once with `Any`. Fixed
/// seeds replace its time limit, so that the result does not depend on the machine's speed.
fn extract_guide(out: &Path) -> io::Result<()> {
    println!("cargo::rerun-if-changed={GUIDE}");
    let page = fs::read_to_string(GUIDE)?.replace("\r\n", "\n");
    let example = page.split("```").find_map(|it| it.strip_prefix("rust\n"));
    let example = example.expect("the guide has an example");
    let replace = |code: &str, old: &str, new: &str| {
        assert_eq!(code.matches(old).count(), 1, "{GUIDE} must have one {old}");
        code.replace(old, new)
    };
    for (name, mode, end) in [
        ("guide_majority.rs", "HomeRequires::Majority", ".run(0..2)"),
        ("guide_any.rs", "HomeRequires::Any", ".run(0..30)"),
    ] {
        let code = replace(example, "HomeRequires::Majority", mode);
        let code = replace(&code, ".run_for(Duration::from_secs(30))", end);
        fs::write(out.join(name), format!("{{\n{code}}}\n"))?;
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
            (None, _) => panic!("{PAGE} does not name the file of this block:\n{code}"),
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
