//! Error replies: a code such as `ERR`, followed by a message.

use crate::store::{Database, Error};
use std::borrow::Cow;

/// The result of a command. A successful reply is written to the
/// [`ReplyWriter`](super::replies::ReplyWriter).
pub(crate) type RespResult<T = ()> = Result<T, ErrorReply>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ErrorReply(pub(crate) Cow<'static, str>, pub(crate) Cause);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Other,
    /// A limit that Redis does not have, so that no client expects the error.
    Limit,
    /// Clients send the command routinely to detect a feature, and expect the error.
    Probe,
}

impl ErrorReply {
    pub(crate) const SYNTAX: Self = Self::new("ERR syntax error");

    pub(crate) const fn new(message: &'static str) -> Self {
        Self(Cow::Borrowed(message), Cause::Other)
    }

    /// The error for a limit of headcount's own. It rolls back a script or transaction.
    pub(crate) fn limit(message: impl Into<Cow<'static, str>>) -> Self {
        Self(message.into(), Cause::Limit)
    }

    /// Marks the reply to a probe, which is neither logged nor counted as a refusal.
    pub(crate) fn into_probe(self) -> Self {
        Self(self.0, Cause::Probe)
    }

    pub(crate) fn is_probe(&self) -> bool {
        self.1 == Cause::Probe
    }

    pub(crate) fn is_limit(&self) -> bool {
        self.1 == Cause::Limit
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.0.starts_with("OOM ")
    }

    pub(crate) fn needs_primary_mode(command: &str) -> Self {
        // Clients recognize this prefix and fall back to working without the command.
        format!(
            "ERR unknown command '{command}': it needs primary mode. Start the nodes with \
             --resp-mode primary, or set resp.mode = \"primary\""
        )
        .into()
    }

    pub(crate) fn wrong_arity(command: &str) -> Self {
        Error::WrongArity {
            command: command.to_owned(),
        }
        .into()
    }

    pub(crate) fn unknown_subcommand(command: &str, given: &[u8], known: &str) -> Self {
        let given = excerpt(given);
        format!(
            "ERR unknown subcommand or wrong number of arguments for '{given}'. headcount \
             supports {command} {known}"
        )
        .into()
    }
}

impl From<Error> for ErrorReply {
    fn from(mut error: Error) -> Self {
        if let Error::WrongType { key, .. }
        | Error::ForeignType { key, .. }
        | Error::NotAStream { key, .. } = &mut error
        {
            *key = key.slice(key.len() - Database::name_of(key).len()..);
        }
        if matches!(error, Error::TooLarge { .. } | Error::TooMany { .. }) {
            return Self::limit(error.to_string());
        }
        error.to_string().into()
    }
}

impl From<String> for ErrorReply {
    fn from(message: String) -> Self {
        Self(message.into(), Cause::Other)
    }
}

impl From<&'static str> for ErrorReply {
    fn from(message: &'static str) -> Self {
        Self(message.into(), Cause::Other)
    }
}

/// The first 128 bytes of an argument, for use in an error message.
pub(crate) fn excerpt(arg: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&arg[..arg.len().min(128)])
}
