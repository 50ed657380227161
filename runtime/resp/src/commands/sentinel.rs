//! `SENTINEL` and `ROLE`: client failover to another node.
//!
//! Most clients accept multiple addresses only as a list of sentinels, so each ready node acts as a
//! sentinel. It reports the primary as the master, or itself if there is none. Every node accepts
//! writes, so `ROLE` always says `master`.

use super::arguments::Lowercase;
use super::prelude::*;
use crate::error::excerpt;
use crate::failover_events;
use crate::replies::ReplyWriter;
use crate::session::Session;

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    unlocked("role", 1, &[ADMIN, FAST, DANGEROUS], role).with(&[WHILE_LOADING, NO_SCRIPT]),
    standalone("sentinel", -2, Keys::NONE, &[CONNECTION], sentinel).with(&[ANY_DATABASE, NEEDS_CONNECTION]).secret_after(1),
];

fn role(session: &mut Session, _: Args<'_>) -> RespResult {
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
    let ip = master.ip().to_canonical().to_string();
    let port = master.port().to_string();
    let describe = |out: &mut ReplyWriter| {
        let names = [
            "name",
            "ip",
            "port",
            "flags",
            "role-reported",
            "num-slaves",
            "num-other-sentinels",
            "quorum",
        ];
        out.map(names.len()).put_flat(names.into_iter().zip([
            &*server.settings.cluster,
            &ip,
            &port,
            "master",
            "master",
            "0",
            "0",
            "1",
        ]))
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
        ("get-master-addr-by-name", [_]) => out.put((&*ip, &*port)),
        ("master", [_]) => describe(out),
        ("sentinels" | "replicas" | "slaves", [_]) => out.put(Vec::<()>::new()),
        _ => Err(ErrorReply::unknown_subcommand(
            "SENTINEL",
            args[0],
            "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS and REPLICAS",
        )),
    }
}
