//! Limits are checked before the work: no argument costs much more memory than its own size.

use headcount::actors::{ServerOptions, Ticket};
use headcount_simulations::{Simulation, World};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

/// Every argument of the commands that Redis does not have. `$TEXT` becomes a long name, `$ITEMS` the
/// elements of an array, `$FIELDS` those of an object, and `$ARGS` many arguments.
const COMMANDS: &str = r#"
    MATCH $TEXT arena ann
    MATCH STATUS $TEXT ann
    MATCH STATUS arena $TEXT
    MATCH STATUS arena $ARGS
    MATCH ACCEPT arena $TEXT
    MATCH CANCEL arena $TEXT
    MATCH STATS arena $TEXT
    MATCH RESULT arena $TEXT
    MATCH QUEUE $TEXT 1 {"name":"p","seats":2} {"players":["ann"]}
    MATCH QUEUE arena $TEXT {"name":"p","seats":2} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"$TEXT","seats":2} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"p","seats":"$TEXT"} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"p","seats":2,"rule":"$TEXT"} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"p","seats":2,"equal":["$TEXT"]} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"p","seats":2,"equal":[$ITEMS]} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"p","seats":2,"overlapping":[$ITEMS]} {"players":["ann"]}
    MATCH QUEUE arena 1 {$FIELDS} {"players":["ann"]}
    MATCH QUEUE arena 1 {"name":"p","seats":2} {"players":["$TEXT"]}
    MATCH QUEUE arena 1 {"name":"p","seats":2} {"players":[$ITEMS]}
    MATCH QUEUE arena 1 {"name":"p","seats":2} {"players":["ann"],"$TEXT":1}
    MATCH QUEUE arena 1 {"name":"p","seats":2} {"players":["ann"],"attributes":{$FIELDS}}
    MATCH QUEUE arena 1 {"name":"p","seats":2} {"players":["ann"],"attributes":{"a":[$ITEMS]}}
    MATCH OFFER $TEXT {"address":"s"} 0.01
    MATCH OFFER arena {"address":"$TEXT"} 0.01
    MATCH OFFER arena {"address":"s","attributes":{$FIELDS}} 0.01
    MATCH OFFER arena {"address":"s","matches":[$ITEMS]} 0.01
    MATCH OFFER arena {"address":"s","backfill":[$ITEMS]} 0.01
    MATCH OFFER arena {"address":"s"} $TEXT
    MATCH EXTEND arena $TEXT
    MATCH START arena $TEXT
    MATCH START arena 1 {$FIELDS}
    MATCH START arena 1 {"ann":[$ITEMS]}
    MATCH REJECT arena $TEXT full
    MATCH REJECT arena 1 $TEXT
    MATCH REMOVE arena $TEXT ann
    MATCH REMOVE arena 1 $TEXT
    MATCH END arena $TEXT
    MATCH END arena 1 [$ITEMS]
    MATCH END arena 1 {$FIELDS}
    AWARD $TEXT ann 1 1
    AWARD scores $TEXT 1 1
    AWARD scores ann $TEXT 1
    AWARD scores ann 1 $TEXT
    TRACK $TEXT ann here
    TRACK room $TEXT here
    TRACK room ann $TEXT
    TRACK room ann here ID $TEXT
    UNTRACK $TEXT ann
    UNTRACK room $TEXT
    UNTRACK room ann ID $TEXT
    OWNED $TEXT key a
    OWNED SET $TEXT a
    OWNED SET key $TEXT
    OWNED SADD key $ARGS
    OWNED HSET key $ARGS
    OWNED ZADD key $ARGS
    OWNED ZADD key $TEXT a
    OWNED SREM $TEXT a
    OWNED SREM key $ARGS
    RECLAIM HSET key $ARGS
    RECLAIM TRACK $TEXT ann here
    KICK $TEXT ann
    KICK room $TEXT
    KICK room ann $TEXT
    PRESENCES $TEXT
    PRESENCECOUNT $TEXT
    PRESENCECOUNTS $TEXT
    PRESENCETOPICS $TEXT
    PRESENCEOF $TEXT ann
    PRESENCEOF room $TEXT
    PRESENCEPAGE $TEXT 1
    PRESENCEPAGE room $TEXT
    PRESENCEPAGE room 1 AFTER $TEXT
    SUBSCRIBE headcount:presence:$TEXT
    SUBSCRIBE headcount:presence-counts:$TEXT
    SUBSCRIBE headcount:match-status:$TEXT:ann
    SUBSCRIBE headcount:match-status:arena:$TEXT"#;

/// The ways to fill a placeholder: a repeated part, in which `#` counts down, and its separator.
const FILLINGS: [(&str, &str, &str); 8] = [
    ("$TEXT", "%%%%%%%%::::::::", ""),
    ("$TEXT", "\x7f\x7f\x7f\x7f\x7f\x7f\x7f\x7f", ""),
    ("$ITEMS", "0,0,0,0", ","),
    ("$ITEMS", "\"#\"", ","),
    ("$ITEMS", r#"{"":{"":0}}"#, ","),
    ("$FIELDS", "\"#\":0", ","),
    ("$FIELDS", "\"#\":{\"\":0}", ","),
    ("$ARGS", "1000000000# 2000000000#", " "),
];

/// How many copies of its arguments a command may make.
const MAX_COPIES: usize = 3;

/// The memory that a command may use besides.
const SLACK_BYTES: usize = 1 << 20;

/// The same for JSON that is small enough to be parsed.
const PARSING_SLACK_BYTES: usize = 24 << 20;

fn fill(part: &str, separator: &str, bytes: usize) -> String {
    let count = bytes.div_ceil(part.len() + separator.len() + 5 * part.matches('#').count());
    if !part.contains('#') {
        return [part, separator].concat().repeat(count) + part;
    }
    let parts = (0..count).map(|n| part.replace('#', &(999_999 - n).to_string()));
    parts.collect::<Vec<_>>().join(separator)
}

fn allocated_by(run: impl FnOnce()) -> usize {
    allocation_counter::measure(run).bytes_total as usize
}

/// Returns the replies to a request, and the bytes that were allocated meanwhile. A simulated node
/// runs on the thread whose allocations are counted.
fn measure(world: &mut World, request: Vec<u8>) -> (String, usize) {
    let mut stream = world.node("n0").connect_simulated_resp().unwrap();
    let mut replies = String::new();
    let bytes = allocated_by(|| {
        replies = world.on("n0", async move |_| {
            stream.write_all(&request).await.unwrap();
            stream.write_all(b"QUIT\r\n").await.unwrap();
            let mut replies = String::new();
            stream.read_to_string(&mut replies).await.unwrap();
            replies
        });
    });
    (replies, bytes)
}

/// Returns the bytes that a command allocates beyond those of reading it.
fn cost(world: &mut World, command: &str, placeholder: &str, filling: &str) -> usize {
    let mut request = Vec::new();
    let mut count = 0;
    let mut push = |arg: &str| {
        let header = format!("${}\r\n", arg.len());
        for part in [&header, arg, "\r\n"] {
            request.extend_from_slice(part.as_bytes());
        }
        count += 1;
    };
    for word in command.split(' ') {
        if word == "$ARGS" {
            filling.split(' ').for_each(&mut push);
        } else {
            push(&word.replace(placeholder, filling));
        }
    }
    let request = [format!("*{count}\r\n").as_bytes(), &request].concat();
    let mut unknown = request.clone();
    let name = unknown.iter_mut().find(|it| it.is_ascii_uppercase());
    *name.unwrap() = b'X';
    let (_, for_reading) = measure(world, unknown);
    let (replies, bytes) = measure(world, request);
    assert!(
        replies.ends_with("+OK\r\n") && (!replies.starts_with('-') || replies.len() < 2048),
        "{command} returned {replies:.200}"
    );
    bytes.saturating_sub(for_reading)
}

#[test]
fn no_argument_of_our_own_commands_costs_more_than_a_few_copies() {
    let simulation = Simulation::new(1).nodes(1).configure(|config| {
        config.resp.listen = Some("127.0.0.1:6379".to_owned());
        config.resp.mode = headcount::config::RespMode::Local;
        config.limits.max_value_bytes = 64 << 10;
    });
    let excesses = simulation.run(|world| {
        world.start_all();
        world.run_for(Duration::from_secs(3));
        let mut rng = SmallRng::seed_from_u64(1);
        let mut excesses = Vec::new();
        for (placeholder, part, separator) in FILLINGS {
            // This size is beyond every limit but that of the JSON's length.
            let large = fill(part, separator, rng.random_range(1_000_000..1_100_000));
            let commands = COMMANDS.lines().filter(|it| it.contains(placeholder));
            for command in commands.map(str::trim) {
                let any = fill(
                    part,
                    separator,
                    rng.random_range(4.0..17.0_f64).exp2() as usize,
                );
                for (filling, slack) in [(&large, SLACK_BYTES), (&any, PARSING_SLACK_BYTES)] {
                    let cost = cost(world, command, placeholder, filling);
                    let bytes = filling.len();
                    if cost > MAX_COPIES * bytes + slack {
                        excesses.push(format!("{command}, {bytes} bytes of {part:?}: {cost}"));
                    }
                }
            }
        }
        excesses
    });
    assert!(excesses.is_empty(), "{}", excesses.join("\n"));
}

#[test]
fn a_rust_call_does_not_copy_arguments_that_exceed_a_limit() {
    let node = single_node();
    let long = ":".repeat(4 << 20);
    let names: Vec<_> = (0..20_000).rev().map(|it| it.to_string()).collect();
    let scores = block_on(node.leaderboard("scores")).unwrap();
    let calls: [(&str, &dyn Fn() -> String); 4] = [
        ("the kind has 4194304 bytes", &|| {
            let server = node.matchmaking(&long).serve(ServerOptions::new("s"));
            server.unwrap_err().to_string()
        }),
        ("Idle", &|| {
            format!("{:?}", node.matchmaking(&long).status("ann"))
        }),
        ("at least 17 attributes", &|| {
            let pool = node.matchmaking("arena").pool("duel", 2);
            let pool = names.iter().fold(pool, headcount::actors::Pool::equal);
            let found = block_on(pool.submit(Ticket::new("ann", 0)));
            found.unwrap_err().to_string()
        }),
        ("max_key_bytes", &|| {
            let total = block_on(scores.award(&long, "1", 1));
            total.unwrap_err().to_string()
        }),
    ];
    for (expected, call) in calls {
        let mut outcome = String::new();
        let bytes = allocated_by(|| outcome = call());
        assert!(outcome.contains(expected), "{outcome:.200}");
        assert!(bytes < 512 << 10, "{outcome}: {bytes} bytes");
    }
}

#[test]
fn the_largest_valid_json_is_accepted() {
    let node = single_node();
    let mut client = connect(&node);
    let mut call = |line: String| client.send_command(&line).read_frame().unwrap();
    let names: Vec<_> = (0..4).map(|it| format!("\"{it}\"")).collect();
    let zeros = |bytes: usize| format!("[0{}]", ",0".repeat((bytes - 3) / 2));
    let ticket = format!(
        r#"{{"players":[{}],"attributes":{{"a":{}}}}}"#,
        names.join(","),
        zeros(1018)
    );
    let queue = format!(r#"MATCH QUEUE arena 1 {{"name":"p","seats":4}} {ticket}"#);
    assert!(call(queue).text().contains("queued"));
    let offer = call(r#"MATCH OFFER arena {"address":"s"} 0"#.to_owned()).text();
    let offer: serde_json::Value = serde_json::from_str(&offer).unwrap();
    let id = offer["id"].as_str().unwrap();
    let reservations = names.iter().map(|it| format!("{it}:{}", zeros(4096)));
    let reservations = reservations.collect::<Vec<_>>().join(",");
    let started = call(format!("MATCH START arena {id} {{{reservations}}}"));
    assert_eq!(started.to_string(), ":1");
    let ended = call(format!("MATCH END arena {id} {}", zeros(64 << 10)));
    assert_eq!(ended.to_string(), ":1");
}
