//! `0.1.7/results.json`: each result of rosters and presence queries as JSON, with `ann` at level 7.

use headcount::roster::Update;
use headcount::tracking::{CountUpdate, Diff, PresenceCount, PresencePage};
use serde_json::from_value;

use super::Player;
use crate::fixtures::read_json;

/// A program may have stored or sent these, so a field that is added later needs a default.
#[test]
fn the_json_can_be_deserialized() {
    let json: serde_json::Value = read_json("0.1.7/results.json");
    let update: Update<Player> = from_value(json["update"].clone()).unwrap();
    assert_eq!(update.players["ann"][0].meta, Some(Player { level: 7 }));
    let page: headcount::roster::Page<Player> = from_value(json["page"].clone()).unwrap();
    assert_eq!(page.players, update.players);
    let diff: Diff = from_value(json["diff"].clone()).unwrap();
    assert_eq!(diff.arrived, ["ann"]);
    assert_eq!(diff.joins["ann".as_bytes()][0].meta, r#"{"level":7}"#);
    let page: PresencePage = from_value(json["presence_page"].clone()).unwrap();
    assert_eq!(page.presences, diff.joins);
    let update: CountUpdate = from_value(json["counts"].clone()).unwrap();
    assert!(matches!(
        update.counts[..],
        [PresenceCount {
            players: 1,
            sessions: 1,
            ..
        }]
    ));
}
