//! Tests of damaged ACL files.

use std::io::Write as _;

use cluster_harness::damage::damage;
use proptest::prelude::*;
use proptest::sample::select;

use super::{Permissions, UserSettings, Users};
use crate::commands;

const PASSWORD: &str = "hunter2";

/// The definitions of one user, which together have each kind of rule.
const DEFINITIONS: &[&str] = &[
    "user game on +get >hunter2 ~room:* %R~top[0-9] &chat:? +@write -del",
    "user game >hunter2 >old <old on allkeys allchannels allcommands -@dangerous -client|list",
    "user game reset on +select|0 resetkeys resetchannels +@read >hunter2",
    "user game on #f52fbd32b2b3b86ff88ef6c490628285f482af15ddcb29541f94bcf526a3f6c7 ~* +get",
];

const REQUESTS: [&str; 7] = [
    "get room:1",
    "get top1",
    "set top1 x",
    "publish chat:1 x",
    "select 0",
    "client list",
    "flushall",
];

/// Loads a file with this line between two others.
fn load(line: &[u8]) -> Result<Users, String> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let lines = [
        b"user first on >first +get ~*",
        line,
        b"user last on >last +get ~*",
    ];
    file.write_all(&lines.join(&b'\n')).unwrap();
    let settings = UserSettings {
        acl_file: Some(file.path().to_owned()),
        is_exposed: true,
        ..UserSettings::default()
    };
    Users::load(settings).map_err(|error| error.reason)
}

fn decisions(permissions: &Permissions) -> [bool; REQUESTS.len()] {
    REQUESTS.map(|request| {
        let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        permissions.allows(commands::find(words[0]).unwrap(), &words[1..])
    })
}

#[test]
fn the_definitions_load_without_damage() {
    for line in DEFINITIONS {
        let users = load(line.as_bytes()).unwrap();
        assert!(users.authenticate("game", PASSWORD.as_bytes()), "{line}");
    }
}

#[test]
fn each_kind_of_line_end_separates_users_and_comments() {
    for end in ["\n", "\r\n", "\r"] {
        let lines = [
            "# games",
            "user game on >hunter2 +get ~*",
            "user other on >other",
        ];
        let users = load(lines.join(end).as_bytes()).unwrap();
        assert!(users.names().eq(["first", "game", "last", "other"]));
        let error = load(["# games", "", "game"].join(end).as_bytes())
            .err()
            .unwrap();
        assert!(error.contains("line 4 must begin with"), "{end:?}: {error}");
    }
}

#[test]
fn no_error_quotes_a_password_that_follows_a_missing_space_or_name() {
    for line in [
        "user game on +get>hunter2",
        "user game on +@read<hunter2",
        "user game on +client|list>hunter2",
        "user game>hunter2 on unknown",
        "user >hunter2 on nopass",
        "user >hunter2 on\nuser >hunter2 on",
    ] {
        let error = load(line.as_bytes()).err().unwrap();
        assert!(!error.contains(PASSWORD), "{error}");
    }
}

proptest! {
    #[test]
    fn a_damaged_line_is_reported_or_affects_no_other_user(
        line in select(DEFINITIONS), damage in damage(),
    ) {
        let line = damage.apply(line.as_bytes());
        match load(&line) {
            Ok(users) => {
                for name in ["first", "last"] {
                    prop_assert!(users.authenticate(name, name.as_bytes()));
                    prop_assert_eq!(users.permissions(name).unwrap().rules(), "+get ~* ");
                }
                for name in users.names() {
                    prop_assert!(!users.authenticate(name, b"wrong"));
                    // The primary checks scripts by these rules, and must decide alike.
                    let permissions = users.permissions(name).unwrap();
                    let forwarded = Permissions::from_rules(name, permissions.rules());
                    prop_assert_eq!(decisions(&forwarded), decisions(permissions));
                }
            }
            Err(error) => {
                let mut numbers = (2..).zip(line.split(|it| *it == b'\n'));
                let is_located = numbers.any(|(it, _)| error.contains(&format!(": line {it}")));
                prop_assert!(is_located || str::from_utf8(&line).is_err(), "{error}");
                prop_assert!(!error.contains(&format!(">{PASSWORD}")), "{error}");
            }
        }
    }
}
