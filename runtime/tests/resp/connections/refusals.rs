//! Clients that ignore an error reply, or never see it.

use super::*;

#[test]
fn a_subcommand_that_libraries_probe_for_is_not_counted_as_a_refusal() {
    let node = single_node();
    let reply = connect(&node).call("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none");
    assert!(reply.starts_with("-ERR unknown subcommand"), "{reply}");
    assert_eq!(node.stats().presence.resp_refused, 0);
}

#[test]
fn a_client_whose_select_was_refused_reaches_no_key() {
    let node = single_node();
    let mut client = connect(&node);
    assert_replies(&mut client, "SET score 10 -> +OK\nRPUSH jobs a -> :1");
    for recovery in ["SELECT 0 -> +OK", "RESET -> +RESET"] {
        assert_replies(
            &mut client,
            r"
            SELECT 16 -> -ERR DB index is out of range..
            GET score -> -ERR this connection has no database..
            SET score test -> -ERR this connection has no database..
            KEYS * -> -ERR this connection has no database..
            BLPOP jobs 0 -> -ERR this connection has no database..
            FLUSHDB -> -ERR this connection has no database..
            FLUSHALL -> -ERR this connection has no database..
            MULTI -> +OK
            DEL score -> -ERR this connection has no database..
            EXEC -> -EXECABORT ..
            PING -> +PONG",
        );
        // Channels belong to no database. A command behind one must not share its admission.
        assert_eq!(
            client.send("PUBLISH news x\r\nDEL score\r\n").read_reply(),
            ":0"
        );
        assert!(
            client
                .read_reply()
                .starts_with("-ERR this connection has no database")
        );
        assert_replies(
            &mut client,
            &format!("{recovery}\nGET score -> \"10\"\nLLEN jobs -> :1"),
        );
    }
}

#[test]
fn a_select_inside_multi_aborts_the_transaction() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        r#"
        SET score 10 -> +OK
        MULTI -> +OK
        SELECT 16 -> -ERR DB index is out of range..
        DEL score -> -ERR this connection has no database..
        EXEC -> -EXECABORT ..
        DEL score -> -ERR this connection has no database..
        MULTI -> +OK
        SELECT 0 -> +QUEUED
        EXEC -> *[+OK]
        GET score -> "10""#,
    );
}

#[test]
fn a_transaction_whose_watch_was_refused_executes_nothing() {
    let node = single_node();
    let mut client = connect(&node);
    let transaction = "MULTI -> +OK\nSET gold 11 -> +QUEUED\nEXEC -> ";
    let aborted = "-EXECABORT Transaction discarded because its WATCH was refused..";
    for end_of_watch in [
        &format!("{transaction}{aborted}"),
        &format!("MULTI -> +OK\nUNWATCH -> +QUEUED\nSET gold 11 -> +QUEUED\nEXEC -> {aborted}"),
        "UNWATCH -> +OK",
        "MULTI -> +OK\nDISCARD -> +OK",
        "RESET -> +RESET",
    ] {
        assert_replies(
            &mut client,
            "SET gold 500 -> +OK\nwatch gold -> -ERR unknown command..",
        );
        assert_replies(
            &mut client,
            &format!("{end_of_watch}\nGET gold -> \"500\"\n{transaction}*[+OK]"),
        );
    }
}

#[test]
fn a_pipeline_is_executed_although_its_client_closes_without_reading() {
    let nodes = three_nodes();
    let pipeline: Vec<String> = (0..500).map(|key| format!("INCR k{key}\r\n")).collect();
    connect(&nodes[0]).send(pipeline.concat());
    let mut reader = connect(&nodes[0]);
    until("all were executed", || reader.call("DBSIZE") == ":500");
    until("the connection has ended", || {
        nodes[0].stats().presence.resp_connections == 1
    });
}

#[test]
fn commands_behind_a_pop_that_blocks_a_closed_connection_are_reported_as_dropped() {
    let node = single_node();
    connect(&node).send("BLPOP jobs 0\r\nSET done 1\r\n");
    until("it is counted", || node.stats().presence.resp_dropped == 1);
    assert_replies(
        &mut connect(&node),
        "RPUSH jobs a -> :1\nLPOP jobs -> \"a\"\nEXISTS done -> :0",
    );
}

/// A client cannot see a refusal of `CLIENT REPLY OFF`, and would take each later reply for that of
/// another command.
#[test]
fn a_client_that_turns_replies_off_gets_none() {
    let nodes = three_nodes();
    let mut client = connect(&nodes[0]);
    let counts: Vec<String> = (0..20).map(|key| format!("INCR k{key}\r\n")).collect();
    client.send(format!(
        "CLIENT REPLY OFF\r\n{}GET\r\nCLIENT REPLY SKIP\r\nPING\r\nPING\r\n",
        counts.concat()
    ));
    assert_replies(&mut client, "CLIENT REPLY ON -> +OK\nDBSIZE -> :20");
    assert_eq!(
        client
            .send("CLIENT REPLY SKIP\r\nSET a 1\r\nGET a\r\n")
            .read_reply(),
        "\"1\""
    );
    client.send("CLIENT REPLY OFF\r\nMULTI\r\nINCR a\r\nEXEC\r\n");
    assert_replies(
        &mut client,
        "SUBSCRIBE news -> *[\"subscribe\" \"news\" :1]\nRESET -> +RESET\nGET a -> \"2\"",
    );
    assert_replies(&mut client, "CLIENT REPLY SOMETIMES -> -ERR syntax error");
}
