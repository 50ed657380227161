//! The JSON form of tracked sessions. Unlike the JSON for browsers, it names each session's node.
//!
//! These views serialize directly, because a tree of values costs several times more than the text.

use bytes::Bytes;
use headcount::membership::NodeId;
use headcount::tracking::{Presences, Present};
use headcount::{Diff, PresenceRef};
use serde::{Serialize, Serializer};

use crate::bridge::js_values::BytesJson;

#[derive(Serialize)]
pub(crate) struct DiffJson<'a> {
    arrived: NamesJson<'a>,
    gone: NamesJson<'a>,
    joins: PresencesJson<'a>,
    leaves: PresencesJson<'a>,
    snapshot: bool,
}

pub(crate) struct NamesJson<'a>(pub(crate) &'a [Bytes]);

pub(crate) struct PresencesJson<'a>(pub(crate) &'a Presences);

pub(crate) struct SessionsJson<'a>(pub(crate) &'a [Present]);

#[derive(Serialize)]
struct SessionJson<'a> {
    meta: BytesJson<'a>,
    node: Option<&'a str>,
    reference: PresenceRef,
}

impl<'a> From<&'a Diff> for DiffJson<'a> {
    fn from(diff: &'a Diff) -> Self {
        Self {
            arrived: NamesJson(&diff.arrived),
            gone: NamesJson(&diff.gone),
            joins: PresencesJson(&diff.joins),
            leaves: PresencesJson(&diff.leaves),
            snapshot: diff.is_snapshot(),
        }
    }
}

impl Serialize for NamesJson<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter().map(|name| String::from_utf8_lossy(name)))
    }
}

impl Serialize for PresencesJson<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let players = self.0.iter();
        to.collect_map(players.map(|(key, all)| (String::from_utf8_lossy(key), SessionsJson(all))))
    }
}

impl Serialize for SessionsJson<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter().map(|session| SessionJson {
            meta: BytesJson(&session.meta),
            node: session.node.as_ref().map(NodeId::whole),
            reference: session.reference,
        }))
    }
}
