//! `SENTINEL` and `ROLE`: client failover to another node.
//!
//! Most clients accept multiple addresses only as a list of sentinels, so each ready node acts as a
//! sentinel. It reports the primary as the master, or itself if there is none. Every node accepts
//! writes, so `ROLE` says `master` unless the node cannot serve.

use crate::channels::failover_events::{self, Address};
use crate::commands::arguments::Lowercase;
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::error::excerpt;
use crate::protocol::replies::ReplyWriter;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    unlocked("role", 1, &[ADMIN, FAST, DANGEROUS], role).with(&[WHILE_LOADING, NO_SCRIPT]),
    standalone("sentinel", -2, Keys::NONE, &[CONNECTION], sentinel).with(&[ANY_DATABASE, NEEDS_CONNECTION]).secret_after(1)
        .subcommands("get-master-addr-by-name master masters sentinels replicas slaves", ""),
];

fn role(session: &mut Session, _: Args<'_>) -> RespResult {
    if session.server.outage().is_some() {
        // A replica that has no master.
        session.out.array(5).put_all(["slave", "?"])?;
        session.out.put_flat([(0_i64, "connect")])?;
        return session.out.put(-1_i64);
    }
    session.out.array(3).put_flat([("master", 0_i64)])?;
    session.out.put(Vec::<()>::new())
}

fn sentinel(session: &mut Session, args: Args<'_>) -> RespResult {
    let Session {
        out,
        server,
        client,
        ..
    } = session;
    let local_addr = client
        .local_addr
        .ok_or("ERR a Unix socket has no address to report; connect over TCP")?;
    let topology = failover_events::refresh(server);
    let master = topology.master(local_addr);
    let sentinels: Vec<Address> = topology.others(local_addr).collect();
    let mut replicas = sentinels.clone();
    replicas.push(topology.own(local_addr));
    replicas.retain(|it| *it != master);
    // node-redis waits forever for a dead node that lacks this flag.
    let flags_of = |address: &Address, role: &str| {
        let is_disconnected = topology.disconnected.contains(address);
        [role, if is_disconnected { ",disconnected" } else { "" }].concat()
    };
    let describe = |out: &mut ReplyWriter| {
        let flags = topology.outage.map_or("master", |_| "master,s_down,o_down");
        describe_instance(
            out,
            &server.settings.cluster,
            &master,
            &[
                ("flags", &flags_of(&master, flags)),
                ("role-reported", "master"),
                ("num-slaves", &replicas.len().to_string()),
                ("num-other-sentinels", &sentinels.len().to_string()),
                ("quorum", "1"),
            ],
        )
    };
    let list = |out: &mut ReplyWriter, all: &[Address], role: &str, fields: &[(&str, &str)]| {
        out.array(all.len());
        all.iter().try_for_each(|it| {
            let flags = flags_of(it, role);
            describe_instance(
                out,
                &format!("{}:{}", it.0, it.1),
                it,
                &[&[("flags", &*flags)], fields].concat(),
            )
        })
    };
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("masters", []) => describe(out.array(1)),
        ("get-master-addr-by-name" | "master" | "sentinels" | "replicas" | "slaves", [name])
            if *name != server.settings.cluster.as_bytes() =>
        {
            Err(format!(
                "ERR No such master with that name: it is '{}', not '{}'",
                server.settings.cluster,
                excerpt(name)
            )
            .into())
        }
        // Clients ask the next sentinel after an error. Those that use `MASTERS` read its flags instead.
        (_, [_]) if let Some(condition) = topology.outage => Err(condition.into()),
        ("get-master-addr-by-name", [_]) => out.put((&*master.0, master.1.to_string())),
        ("master", [_]) => describe(out),
        ("sentinels", [_]) => list(out, &sentinels, "sentinel", &[]),
        ("replicas" | "slaves", [_]) => list(
            out,
            &replicas,
            "slave",
            &[
                ("role-reported", "slave"),
                ("master-link-status", "ok"),
                ("master-host", &master.0),
                ("master-port", &master.1.to_string()),
                ("slave-priority", "100"),
            ],
        ),
        _ => Err(ErrorReply::unknown_subcommand(
            "SENTINEL",
            args[0],
            "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS and REPLICAS",
        )),
    }
}

fn describe_instance(
    out: &mut ReplyWriter,
    name: &str,
    (host, port): &Address,
    fields: &[(&str, &str)],
) -> RespResult {
    out.map(3 + fields.len()).put_flat([
        ("name", name),
        ("ip", host),
        ("port", &port.to_string()),
    ])?;
    out.put_flat(fields.iter().copied())
}
