//! The same ACL rules must allow the same commands.

use headcount::{Config, NodeBuilder};

use super::*;

const RULES: [&str; 9] = [
    "~* &* +@all -@dangerous",
    "~* +@read",
    "~* +@write -@slow",
    "~* +@fast -@string +get",
    "~* +@hash +@list +@bitmap -@blocking",
    "~* +@set +@sortedset +@transaction",
    "~* +@keyspace -del",
    "~[az]* +@all",
    // Redis takes a BITFIELD that only reads for a read; here that needs BITFIELD_RO.
    "%R~[az]* +@all -bitfield",
];

#[test]
fn a_user_is_denied_the_same_commands_as_in_redis() {
    let users: Vec<_> = (0..)
        .zip(RULES)
        .map(|(user, rules)| format!("{user} on >secret {rules}"))
        .collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        format!(
            "user default on nopass +@all\nuser {}",
            users.join("\nuser ")
        ),
    )
    .unwrap();
    let mut config = Config::default();
    config.resp.acl_file = Some(file.path().into());
    let node = block_on(
        NodeBuilder::from(config)
            .listen("127.0.0.1:0")
            .resp("127.0.0.1:0")
            .start(),
    )
    .unwrap();
    let redis = Redis::start();
    let pair = clients(&node, &redis, "2");
    for user in &users {
        assert_eq!(
            pair[1].borrow_mut().call(&format!("ACL SETUSER {user}")),
            "+OK"
        );
    }
    let outcome = runner(100).run(&templates::primary_sequences(), |lines| {
        for line in &lines {
            for (user, rules) in RULES.iter().enumerate() {
                let [ours, theirs] = pair
                    .each_ref()
                    .map(|it| it.borrow_mut().call(&format!("ACL DRYRUN {user} {line}")));
                // Redis finds no keys in a command with a wrong key count, and refuses it only later.
                if ours.ends_with(" key\"")
                    && theirs == "+OK"
                    && pair[1].borrow_mut().call(line).starts_with("-ERR")
                {
                    continue;
                }
                proptest::prop_assert_eq!(
                    &ours[..1],
                    &theirs[..1],
                    "{} with {}: {}; in Redis: {}",
                    line,
                    rules,
                    ours,
                    theirs
                );
            }
        }
        Ok(())
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
