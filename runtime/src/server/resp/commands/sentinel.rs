//! `SENTINEL` and `ROLE`: client failover to another node.
//!
//! Most clients accept multiple addresses only as a list of sentinels, so each ready node acts as a sentinel that
//! reports itself as the master.

use super::arguments::Lower;
use crate::server::resp::context::Args;
use crate::server::resp::error::{Outcome, Refusal, shown};
use crate::server::resp::replies::Replies;
use crate::server::resp::session::Session;

pub(super) fn role(session: &mut Session, _: Args<'_>) -> Outcome {
    session.out.array(3).flat([("master", 0_i64)])?;
    session.out.put(Vec::<()>::new())
}

pub(super) fn sentinel(session: &mut Session, args: Args<'_>) -> Outcome {
    let Session { out, door, client, .. } = session;
    let me = client.to.ok_or("ERR a Unix socket has no address to report; connect over TCP")?;
    let (ip, port) = (me.ip().to_canonical().to_string(), me.port().to_string());
    let describe = |out: &mut Replies| {
        let names = ["name", "ip", "port", "flags", "role-reported", "num-slaves", "num-other-sentinels", "quorum"];
        out.map(names.len()).flat(names.into_iter().zip([
            &*door.cluster,
            &ip,
            &port,
            "master",
            "master",
            "0",
            "0",
            "1",
        ]))
    };
    match (Lower::of(args[0]).as_str(), &args[1..]) {
        ("masters", []) => describe(out.array(1)),
        ("get-master-addr-by-name" | "master" | "sentinels" | "replicas" | "slaves", [name])
            if *name != door.cluster.as_bytes() =>
        {
            Err(format!("ERR No such master with that name: it is '{}', not '{}'", door.cluster, shown(name)).into())
        }
        ("get-master-addr-by-name", [_]) => out.put((&*ip, &*port)),
        ("master", [_]) => describe(out),
        ("sentinels" | "replicas" | "slaves", [_]) => out.put(Vec::<()>::new()),
        _ => Err(Refusal::subcommand(
            "SENTINEL",
            args[0],
            "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS and REPLICAS",
        )),
    }
}
