//! Scripts, run through the CLI: what passes, what fails, and what is a mistake.

#![allow(clippy::unwrap_used)] // All of this is test code.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn path_for(contents: &[u8], extension: &str) -> PathBuf {
    let name = format!(
        "script-{}-{:x}.{extension}",
        std::process::id(),
        xxhash_rust::xxh3::xxh3_64(contents)
    );
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

/// Returns the exit code, and all the output.
fn run(script: impl AsRef<[u8]>, flags: &[&str]) -> (i32, String) {
    let path = path_for(script.as_ref(), "txt");
    fs::write(&path, script).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_headcount-simulations"));
    let output = command
        .arg("script")
        .arg(&path)
        .args(flags)
        .output()
        .unwrap();
    fs::remove_file(path).unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[track_caller]
fn assert_ends(script: impl AsRef<[u8]>, code: i32, expected: &[&str]) {
    let (actual, output) = run(script, &[]);
    assert!(
        actual == code && expected.iter().all(|it| output.contains(it)),
        "{actual} {expected:?}\n{output}"
    );
}

fn first_script_of(page: &str) -> String {
    let page =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)).unwrap();
    page.split("```")
        .find_map(|it| it.strip_prefix("text"))
        .unwrap()
        .trim_start()
        .to_owned()
}

#[test]
fn the_manual_s_script_passes_and_fails_at_the_right_line_without_its_heal() {
    let script = first_script_of("docs/guides/simulation/scripts.md");
    let (code, output) = run(&script, &["--seeds", "3"]);
    assert!(
        code == 0 && output.contains("n0 gets message chat \"hello\""),
        "{output}"
    );
    assert!(
        output.ends_with("Passed, with the seeds 0..3\n"),
        "{output}"
    );
    assert_ends(
        script.replace("heal", ""),
        1,
        &["line 8: within 10s n0 SCARD", "the reply was: (integer) 0"],
    );
}

#[test]
fn it_counts_the_expectations_and_warns_if_there_are_none() {
    let values = "nodes 1\nn0 SADD words container -1 * <b> '>' returns\n";
    assert_ends(values, 0, &["warning: the script has no expectation"]);
    let checked = format!("{values}n0 SCARD words => (integer) 6\nn0 TYPE words contains set");
    assert_ends(checked, 0, &["Checked 2 expectations"]);
}

#[test]
fn the_example_scripts_pass_with_other_seeds_too() {
    let scripts = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/scripts"));
    for script in scripts.unwrap() {
        let (code, output) = run(
            fs::read(script.unwrap().path()).unwrap(),
            &["--seeds", "1..4"],
        );
        assert_eq!(code, 0, "{output}");
    }
}

#[test]
fn the_readme_shows_the_script_that_it_runs() {
    assert_eq!(
        first_script_of("README.md"),
        include_str!("../../examples/scripts/sets.txt")
    );
}

#[test]
fn a_script_from_a_windows_editor_works() {
    let script = "\u{feff}# it's a test\r\nNODES 2\r\nConfig grace 20s\r\n\r\n\tN0 sadd #lobby \"a # b\" # it's quoted\r\n\
                  Wait 1S\r\nWITHIN 1s n1 smembers #lobby CONTAINS \"a # b\"\r\nPartition n0|n1";
    let utf16: Vec<u8> = script.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [script.as_bytes(), &utf16] {
        assert_ends(bytes, 0, &["1) \"a # b\""]);
    }
}

#[test]
fn processes_faults_and_settings_do_what_their_lines_say() {
    let script = r#"
        config data_dir data
        n0 PSUBSCRIBE ch*
        n1 ZADD ranks 5 ann
        n1 PUBLISH chat one
        n1 PUBLISH chat two
        within 1s n0 receives chat one
        within 1s n0 receives chat two
        n0 receives nothing
        n0 INCR ranks contains (error) WRONGTYPE
        pause n2
        n0 SET late yes
        resume n2
        within 1s n2 GET late => "yes"
        fault {"faults": [{"cut": {"from": 0, "to": 1}}]}
        heal
        fault rolling_deploy
        n0 SAVE 3
        crash n0 n1 n2
        start n0 n1 n2
        within 1s n2 ZSCORE ranks ann => "5"
        leave n1
        partition n0 | n1 | n2
    "#;
    assert_ends(script, 0, &["Passed"]);
}

#[test]
fn a_step_that_does_not_do_what_it_says_fails() {
    for (script, expected) in [
        ("n0 SET k v\nn0 INCR k", "the command failed: (error)"),
        (
            "n0 SET k v\nn0 SCARD k contains WRONG",
            "the command failed",
        ),
        ("n0 SADD s ann\nn1 SCARD s => (integer) 2", "`within 5s`"),
        (
            "n0 SADD s ann2\nn0 SMEMBERS s contains ann",
            "the reply was",
        ),
        ("n0 SADD s ann\nn0 SMEMBERS s contains 1", "the reply was"),
        ("crash n1\nn1 GET k", "add `start n1`"),
        ("pause n1\nn1 GET k", "add `resume n1`"),
        ("crash n1\ncrash n1", "n1 is not running"),
        ("wait 1s\nstart n1", "already running"),
        ("wait 1s\nresume n1", "is not paused"),
        ("nodes 1\nn0 BLPOP jobs 0", "no reply after 60s"),
        (
            "config cluster_size 3\nstart n0",
            "start them in the same line",
        ),
        (
            "crash n0\nfault {\"faults\": [{\"crash\": {\"node\": 1}}]}",
            "was skipped",
        ),
        ("wait 1s\nn0 receives nothing", "has no subscription"),
        (
            "n0 SUBSCRIBE chat\nn0 receives a gap on chat",
            "has not received that",
        ),
    ] {
        assert_ends(script, 1, &["line 2: ", expected]);
    }
    let in_flight = "n0 SUBSCRIBE chat\nn1 PUBLISH chat a\nn0 receives nothing";
    assert_ends(in_flight, 1, &["has received: message"]);
    let published = "n0 SUBSCRIBE chat\nn0 PUBLISH chat a\nn0 PUBLISH chat b\n";
    assert_ends(
        format!("{published}n0 receives chat b\nn0 receives nothing"),
        1,
        &["has received: message chat \"a\""],
    );
    assert_ends(
        format!("{published}n0 receives chat b\nn0 receives chat a"),
        1,
        &["line 5: "],
    );
    assert_ends(
        format!("{published}crash n0\nstart n0\nn0 receives chat a"),
        1,
        &["no subscription"],
    );
}

#[test]
fn a_mistake_gets_its_line_and_a_suggestion_before_anything_runs() {
    for (line, expected) in [
        ("partiton n0 | n1", "did you mean `partition`?"),
        ("n0 SMEMBER lobby", "did you mean `SMEMBERS`?"),
        ("n0 recieves chat hi", "did you mean `receives`?"),
        ("SADD lobby alice", "as in `n0 SADD ..`"),
        ("// a comment", "A comment begins with `#`"),
        ("n0 crash", "`crash` begins its line"),
        ("n0 SADD lobby", "wrong number of arguments"),
        ("n0 SADD lobby a == (integer) 1", "did you mean `=>`"),
        ("n0 SADD lobby a → 5", "did you mean `=>`"),
        ("n0 EXISTS lobby > 1", "did you mean `=>`"),
        ("n0 EXISTS lobby --> 1", "did you mean `=>`"),
        ("n0 EXISTS lobby ==1", "did you mean `=>`"),
        ("n0 EXISTS lobby returns 1", "did you mean `=>`"),
        ("n0 SINTER a b contain bob", "did you mean `contains`"),
        ("n0 HMGET scores bob contians 7", "did you mean `contains`"),
        ("n0 EXISTS lobby=> 1", "a space on each side"),
        ("n0 EXISTS lobby != 0", "no negation"),
        ("n0 SADD lobby a // add her", "a lone `#`"),
        ("restart n0", "`start` in the next line"),
        ("partition n0 | n1", "n2 would still reach both sides"),
        ("n0 SCARD lobby =>", "needs the reply"),
        ("n0 SET k \"open", "a quote is not closed"),
        ("n0 SADD k “a b”", "typographic quote"),
        ("n0 receives chat hello all", "in quotes"),
        ("n0", "expected a node and a command"),
        ("n3 GET k", "the nodes are n0 to n2"),
        ("crash", "needs a node"),
        ("partition n0 n1", "on each side of a `|`"),
        ("partition n0 | n0 n1", "n0 is named twice"),
        ("wait 5", "with a unit"),
        ("wait 31m", "may add up to 30m"),
        ("within 5s n0 INCR k => (integer) 3", "must be a read"),
        ("within 5s n0 ZADD k 1 a => (integer) 0", "must be a read"),
        ("within 5s n0 GET k", "needs an expected reply"),
        ("within 5s n0 receives nothing", "use `wait`"),
        ("nodes 11", "from 1 to 10"),
        ("config grase 5s", "grace"),
        ("config grace soon", "grace"),
        ("config seeds n0", "`seeds n0 n1`"),
        ("config backend redis://127.0.0.1", "remove this line"),
        ("fault {crash}", "in JSON"),
        ("fault \"scale_out\"", "has no fault `scale_out`"),
        ("fault \"full_restart\"", "config data_dir"),
        (
            "fault {\"faults\": [{\"crash\": {\"node\": 3}}]}",
            "there is no node `n3`",
        ),
        ("fault {\"starve\": {\"node\": 0}}", "missing field"),
    ] {
        let (code, output) = run(format!("# first\n{line}\nwait 1s"), &[]);
        assert!(
            code == 2
                && output.starts_with("error: ")
                && output.contains("line 2")
                && output.contains(expected),
            "{line}: {output}"
        );
    }
    assert_ends("wait 1s\nnodes 5", 2, &["above the first step"]);
    assert_ends("# nothing", 2, &["has no steps"]);
    assert_ends(b"n0 GET \xfcber", 2, &["save the file as UTF-8"]);
    let at_limit = format!("nodes 1\nwait 1s\n#{}", "x".repeat(65_536 - 17));
    assert_ends(&at_limit, 0, &[]);
    assert_ends(at_limit + "x", 2, &["more than 65536 bytes"]);
}

#[test]
fn text_stays_text_in_the_transcript_and_the_report() {
    let report = path_for(b"report", "html");
    let script = "# \u{1b}[2J\nnodes 1\nn0 SET <i>k \"<script>\\x1b\"\nn0 GET <i>k";
    let (code, output) = run(script, &["--report", report.to_str().unwrap()]);
    let page = fs::read_to_string(&report).unwrap();
    fs::remove_file(report).unwrap();
    assert!(code == 0 && !output.contains('\u{1b}'), "{output}");
    assert!(page.contains("Passed") && page.contains("&lt;i&gt;k") && !page.contains("<i>"));
}

#[test]
fn the_frozen_script_still_passes() {
    let script = include_str!("../../runtime/tests/released/script.txt");
    assert_ends(script, 0, &[]);
}
