//! `AWARD`. The awards themselves are tested in the simulator.

use super::*;

#[test]
fn an_award_counts_once_on_all_nodes_and_in_both_modes() {
    for start in [three_nodes, primary::cluster] {
        let nodes = start();
        std::thread::scope(|scope| {
            for mut client in nodes.each_ref().map(connect) {
                scope.spawn(move || {
                    for number in 0..5 {
                        let command = format!("AWARD wins ann m{number} 3");
                        until("the award counts", || {
                            client.call(&command).starts_with(':')
                        });
                    }
                });
            }
        });
        let wins = block_on(nodes[1].leaderboard("wins")).unwrap();
        assert_eq!(block_on(wins.award("ann", "m0", 3)), Ok(15));
        assert_eq!(connect(&nodes[2]).call("AWARD wins ann m4 100"), ":15");
    }
}

#[test]
fn in_primary_mode_awards_and_other_commands_see_each_other() {
    let nodes = primary::cluster();
    let mut clients = nodes.each_ref().map(connect);
    for round in 0..9 {
        for (command, reply) in [
            (format!("ZADD wins 10 p{round}"), ":1"),
            (format!("AWARD wins p{round} m 5"), ":15"),
            (format!("ZSCORE wins p{round}"), "\"15\""),
        ] {
            assert_eq!(clients[round % 3].call(&command), reply, "{command}");
            clients.rotate_left(1);
        }
    }
}

#[test]
fn an_award_uses_its_database_and_refuses_bad_input() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        r#"AWARD wins ann m1 9223372036854775807 -> :9223372036854775807
        AWARD wins ann m2 1 -> -ERR increment or decrement would overflow
        AWARD wins ann m2 1.5 -> -ERR value is not an integer..
        AWARD wins ann m2 -> -ERR wrong number..
        TYPE wins -> +zset
        SET text a -> +OK
        AWARD text ann m1 1 -> -WRONGTYPE..
        SELECT 3 -> +OK
        AWARD wins ann m1 -2 -> :-2
        ZSCORE wins ann -> "-2"
        FLUSHDB -> +OK
        AWARD wins ann m2 1 -> :1
        MULTI -> +OK
        AWARD wins ann m3 1 -> -ERR.."#,
    );
}
