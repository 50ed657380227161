//! The JSON arguments of `MATCH`, as the serializers of game engines write them.

use headcount_simulations::World;
use serde_json::{Value, json};

use super::servers::{on, run, status};
use crate::inspect::secs;

fn execute(world: &mut World, command: &'static str, args: &[&str]) -> Result<Value, String> {
    let args: Vec<_> = args.iter().copied().map(str::to_owned).collect();
    let reply = on(world, "n0", async move |it| {
        it.execute(command, &args).await
    });
    match reply.map_err(|error| error.to_string())? {
        Value::String(json) => Ok(serde_json::from_str(&json).unwrap()),
        other => Ok(other),
    }
}

/// Each has a pool, a ticket, a server and reservations.
const DIALECTS: [[&str; 4]; 5] = [
    [
        r#"{"name":"p","seats":1,"teams":null,"equal":null,"overlapping":null,"exclusive":null}"#,
        r#"{"players":["ann"],"rating":1500,"attributes":null,"waited":null}"#,
        r#"{"address":"s","capacity":null,"attributes":null,"matches":null,"backfill":null}"#,
        "null",
    ],
    [
        r#"{"name":"p","seats":1.0,"teams":1.0,"widening":[50.0,25.0],"minPlayers":[1.0,3e4]}"#,
        r#"{"players":["ann"],"rating":1500.0,"waited":0.0}"#,
        r#"{"address":"s","capacity":8.0}"#,
        r#"{"ann":null}"#,
    ],
    [
        r#"{"name":"p","seats":1,"teams":0,"rule":"","widening":[],"equal":{},"readyCheck":0}"#,
        r#"{"players":["ann"],"rating":1499.7,"attributes":[],"waited":16.67}"#,
        r#"{"address":"s","attributes":[],"matches":{}}"#,
        "[]",
    ],
    [
        r#"{"Name":"p","Seats":1,"MaxTolerance":400,"Equal":["Mode"]}"#,
        r#"{"Players":["ann"],"Rating":1500,"Attributes":{"Mode":""}}"#,
        r#"{"Address":"s"}"#,
        "{}",
    ],
    [
        "\u{feff}{\"name\":\"p\",\"seats\":1}",
        "{\"players\":[\"ann\"],\"rating\":1500}\0",
        "{\r\n\t\"address\": \"s\"\r\n}",
        "\u{feff}{}\0",
    ],
];

#[test]
fn each_dialect_plays_a_match() {
    run(|world| {
        for (at, [pool, ticket, server, reservations]) in DIALECTS.into_iter().enumerate() {
            execute(world, "queue", &[&at.to_string(), pool, ticket]).unwrap();
            let assignment = execute(world, "offer", &[server, "5"]).unwrap();
            assert_eq!(assignment["tickets"][0]["rating"], 1500, "{ticket}");
            let id = assignment["id"].as_str().unwrap();
            assert_eq!(
                execute(world, "start", &[id, reservations]),
                Ok(json!(true))
            );
            let result = json!({ "Score": 2.0, "winner": null });
            execute(world, "end", &[id, &result.to_string()]).unwrap();
            world.run_for(secs(1));
            assert_eq!(json!(status(world, "ann"))["result"], result);
        }
    });
}

#[test]
fn values_without_a_clear_meaning_are_refused() {
    run(|world| {
        for (pool, ticket, expected) in [
            (r#""seats":2.5"#, r#""rating":0"#, "2.5"),
            (r#""seats":null"#, r#""rating":0"#, "missing field `seats`"),
            (r#""seats":2,"Seats":3"#, r#""rating":0"#, "duplicate field"),
            (r#""seats":2"#, r#""Ratng":0"#, "unknown field"),
            (r#""seats":2"#, r#""rating":2147483647.5"#, "2147483648"),
            (r#""seats":2"#, r#""rating":1e300"#, "expected i32"),
            (r#""seats":2"#, r#""waited":-1.0"#, "-1"),
        ] {
            let pool = format!(r#"{{"name":"p",{pool}}}"#);
            let ticket = format!(r#"{{"players":["ann"],{ticket}}}"#);
            let error = execute(world, "queue", &["1", &pool, &ticket]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    });
}
