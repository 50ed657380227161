//! Connection setup and teardown commands.

use headcount_presence::integer::parse_integer;
use tokio::time::Instant;

use super::arguments::Options;
use super::client::parse_label;
use crate::server::resp::REDIS_VERSION;
use crate::server::resp::auth::DEFAULT_USER;
use crate::server::resp::context::Args;
use crate::server::resp::error::{ErrorReply, RespResult, excerpt};
use crate::server::resp::replies::{Protocol, SimpleString};
use crate::server::resp::session::{ReplyMode, Session};

pub(super) fn hello(session: &mut Session, args: Args<'_>) -> RespResult {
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
        log_in(session, user, password)?;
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

pub(super) fn auth(session: &mut Session, args: Args<'_>) -> RespResult {
    match args {
        [_] if session.server.users.allows_anonymous() => Err("ERR AUTH <password> called \
                                                               without any password configured \
                                                               for the default user. Are you \
                                                               sure your configuration is \
                                                               correct?"
            .into()),
        [password] => log_in(session, DEFAULT_USER.as_bytes(), password),
        [user, password] => log_in(session, user, password),
        _ => Err(ErrorReply::SYNTAX),
    }?;
    session.out.put(())
}

fn log_in(session: &mut Session, user: &[u8], password: &[u8]) -> RespResult {
    if !session.server.users.authenticate(user, password) {
        session
            .server
            .record_failed_login(&session.client.peer_addr());
        return Err("WRONGPASS invalid username-password pair or user is disabled.".into());
    }
    session.unauthenticated_since = None;
    session.client.info.lock().user = String::from_utf8_lossy(user).into_owned();
    Ok(())
}

pub(super) fn acl(session: &mut Session, args: Args<'_>) -> RespResult {
    match args {
        [subcommand] if subcommand.eq_ignore_ascii_case(b"whoami") => {
            session.out.put(session.client.info.lock().user.as_str())
        }
        _ => Err(ErrorReply::unknown_subcommand(
            "ACL",
            args[0],
            "WHOAMI; configure users with the setting resp.users",
        )),
    }
}

pub(super) fn ping(session: &mut Session, args: Args<'_>) -> RespResult {
    match (args, session.is_subscriber_mode()) {
        ([], false) => session.out.put(SimpleString("PONG")),
        ([message], false) => session.out.put(*message),
        ([] | [_], true) => session
            .out
            .put(("pong", args.first().copied().unwrap_or_default())),
        _ => Err(ErrorReply::wrong_arity("ping")),
    }
}

pub(super) fn select(session: &mut Session, args: Args<'_>) -> RespResult {
    check_database(session, args[0])?;
    session.is_select_refused = false;
    session.out.put(())
}

/// Refuses any database but 0. Many clients ignore that error, so the session also loses its access
/// to keys.
pub(in crate::server::resp) fn check_database(session: &mut Session, index: &[u8]) -> RespResult {
    let rejection = match parse_integer(index) {
        Ok(0) => return Ok(()),
        Ok(_) => "ERR DB index is out of range: headcount has one database. Use 0, and give the \
                  keys a prefix"
            .into(),
        Err(error) => error.into(),
    };
    session.is_select_refused = true;
    Err(rejection)
}

pub(super) fn set_read_only(session: &mut Session, is_read_only: bool) -> RespResult {
    session.routing.is_read_only = is_read_only;
    session.out.put(())
}

pub(super) fn quit(session: &mut Session, _: Args<'_>) -> RespResult {
    session.is_closed = true;
    session.ownership.end();
    session.out.put(())
}

pub(super) fn reset(session: &mut Session, _: Args<'_>) -> RespResult {
    session.end_transaction();
    session.routing.is_read_only = false;
    session.reply_mode = ReplyMode::On;
    session.is_select_refused = false;
    session.subscriptions.clear();
    session.ownership.end();
    set_protocol(session, Protocol::Resp2);
    session.unauthenticated_since = (!session.server.users.allows_anonymous()).then(Instant::now);
    let mut info = session.client.info.lock();
    (info.name, info.user) = (String::new(), DEFAULT_USER.to_owned());
    session.out.put(SimpleString("RESET"))
}
