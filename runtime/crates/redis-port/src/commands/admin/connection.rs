//! Connection setup and teardown commands.

use super::client::parse_label;
use crate::REDIS_VERSION;
use crate::acl::DEFAULT_USER;
use crate::commands::arguments::Options;
use crate::commands::prelude::*;
use crate::connection::session::{ReplyMode, Session};
use crate::protocol::error::excerpt;
use crate::protocol::replies::{Protocol, SimpleString};
use crate::store::{Database, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("hello", -1, Keys::NONE, &[CONNECTION, FAST], hello)
        .with(SETUP).with(&[BEFORE_AUTH, UNMUTED])
        .secret_after(1),
    unlocked("auth", -2, &[CONNECTION, FAST], auth).with(SETUP).with(&[BEFORE_AUTH]).secret_after(0),
    unlocked("ping", -1, &[CONNECTION, FAST], ping).with(&[WHILE_LOADING, WHILE_SUBSCRIBED]),
    unlocked("echo", 2, &[CONNECTION, FAST], |session, args| session.out.put(args[0])).with(&[WHILE_LOADING]),
    unlocked("select", 2, &[CONNECTION, FAST], select)
        .with(&[WHILE_LOADING, NEEDS_CONNECTION, FORWARDABLE])
        .role(Role::Select)
        // At `EXEC` it would be too late, and the following commands would run in the wrong database.
        .when_queued(|session, args| check_database(session, args[0]).map(drop))
        .in_console(|args| (args != [b"0"]).then_some(ONLY_DATABASE_0)),
    unlocked("readonly", 1, &[CONNECTION, FAST], |session, _| set_read_only(session, true)).with(SETUP),
    unlocked("readwrite", 1, &[CONNECTION, FAST], |session, _| set_read_only(session, false)).with(SETUP),
    standalone("quit", -1, Keys::NONE, &[CONNECTION, FAST], quit).with(SETUP).with(AT_ANY_TIME),
    standalone("reset", 1, Keys::NONE, &[CONNECTION, FAST], reset).with(SETUP).with(AT_ANY_TIME).with(&[UNMUTED]),
];

pub(crate) const SETUP: &[Flags] = &[WHILE_LOADING, NEEDS_CONNECTION, NO_SCRIPT];
const AT_ANY_TIME: &[Flags] = &[WHILE_SUBSCRIBED, BEFORE_AUTH, UNQUEUED];

const ONLY_DATABASE_0: &str = "accepts only 0 in the console, so the following commands still run on \
    database 0; use the Redis port for the other databases";

fn hello(session: &mut Session, args: Args<'_>) -> RespResult {
    let protocol = match args.first().map(|version| parse_integer(version)) {
        None => session.out.protocol,
        Some(Ok(2)) => Protocol::Resp2,
        Some(Ok(3)) => Protocol::Resp3,
        Some(Ok(_)) => return Err("NOPROTO unsupported protocol version".into()),
        Some(Err(_)) => return Err("ERR Protocol version is not an integer or out of range".into()),
    };
    let (mut options, mut login, mut name) =
        (Options(args.get(1..).unwrap_or_default()), None, None);
    while let (given @ [_, ..], Some(option)) = (options.0, options.next()) {
        match (option.as_str(), options.0.len()) {
            ("auth", 2..) => login = Some((options.value()?, options.value()?)),
            ("setname", 1..) => name = Some(parse_label("Client names", options.value()?)?),
            _ => {
                return Err(
                    format!("ERR Syntax error in HELLO option '{}'", excerpt(given[0])).into(),
                );
            }
        }
    }
    if let Some((user, password)) = login {
        session.log_in(user, password)?;
    }
    if !session.is_authenticated() {
        return Err(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time"
                .into(),
        );
    }
    if let Some(name) = name {
        session.client.info.lock().name = name;
    }
    set_protocol(session, protocol);
    let out = session.out.map(7);
    out.put_flat([("server", "redis"), ("version", REDIS_VERSION)])?;
    out.put_flat([
        ("proto", protocol.version()),
        ("id", session.client.id as usize),
    ])?;
    out.put_flat([("mode", "standalone"), ("role", "master")])?;
    out.put_flat([("modules", Vec::<()>::new())])
}

fn set_protocol(session: &mut Session, protocol: Protocol) {
    session.out.protocol = protocol;
    session.client.drain_messages(&mut session.out);
}

fn auth(session: &mut Session, args: Args<'_>) -> RespResult {
    match args {
        [_] if session.server.access.users().allows_anonymous() => Err(ErrorReply::new(
            "ERR AUTH <password> called without any password configured for the default user. Are \
             you sure your configuration is correct?",
        )),
        [password] => session.log_in(DEFAULT_USER.as_bytes(), password),
        [user, password] => session.log_in(user, password),
        _ => Err(ErrorReply::SYNTAX),
    }?;
    session.out.put(())
}

fn ping(session: &mut Session, args: Args<'_>) -> RespResult {
    match (args, session.is_subscriber_mode()) {
        ([], false) => session.out.put(SimpleString("PONG")),
        ([message], false) => session.out.put(*message),
        ([] | [_], true) => session
            .out
            .put(("pong", args.first().copied().unwrap_or_default())),
        _ => Err(ErrorReply::wrong_arity("ping")),
    }
}

fn select(session: &mut Session, args: Args<'_>) -> RespResult {
    let database = check_database(session, args[0])?;
    session.set_database(database);
    session.is_select_refused = false;
    session.out.put(())
}

/// Refuses a database that does not exist. Many clients ignore that error, so the session also
/// loses its access to keys.
fn check_database(session: &mut Session, index: &[u8]) -> RespResult<Database> {
    parse_database(index).inspect_err(|_| session.is_select_refused = true)
}

pub(crate) fn parse_database(index: &[u8]) -> RespResult<Database> {
    Database::new(parse_integer(index)?)
        .ok_or_else(|| "ERR DB index is out of range: headcount has the databases 0 to 15".into())
}

fn set_read_only(session: &mut Session, is_read_only: bool) -> RespResult {
    session.routing.is_read_only = is_read_only;
    session.out.put(())
}

fn quit(session: &mut Session, _: Args<'_>) -> RespResult {
    session.is_closed = true;
    session.ownership.end();
    session.out.put(())
}

fn reset(session: &mut Session, _: Args<'_>) -> RespResult {
    session.end_transaction();
    session.routing.is_read_only = false;
    session.reply_mode = ReplyMode::On;
    session.set_database(Database::default());
    session.is_select_refused = false;
    session.subscriptions.clear();
    session.ownership.end();
    set_protocol(session, Protocol::Resp2);
    session.reset_user();
    session.client.info.lock().name.clear();
    session.out.put(SimpleString("RESET"))
}
