//! `KICK`. Kicks themselves are tested with the rosters.

use headcount::DisconnectReason;

use super::*;

#[test]
fn a_client_kicks_another_server_s_player_with_a_reason_in_both_modes() {
    for start in [three_nodes, primary::cluster] {
        let nodes = start();
        let ann = block_on(nodes[0].roster("online").track("ann", &())).unwrap();
        let mut client = connect(&nodes[1]);
        until("she is listed", || {
            client.call("PRESENCECOUNT online") == "*[:1 :1]"
        });
        assert_eq!(client.call("KICK online ann cheating"), ":1");
        assert_eq!(block_on(ann.ended()), DisconnectReason::Requested);
        assert_eq!(ann.kick_reason(), Some("cheating"));
        assert_eq!(client.call("KICK online ann"), ":0");
        let refused = client.call("KICK online ann two words");
        assert!(
            refused.starts_with("-ERR KICK takes one reason"),
            "{refused}"
        );
    }
}
