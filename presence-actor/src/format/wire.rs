//! Wire protocol of the presence layer.
//!
//! A frame is an encoded [`Frame`], followed for bulk variants by raw bytes: operations and
//! messages are encoded once and copied unchanged to all peers. Variants are numbered in
//! declaration order: append only, and never reorder or reuse a number. Frames are untrusted input:
//! counts are iterated over and never used to preallocate.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_cluster::{GoneReason, Hlc, NodeId, Origin, WallMs};
use serde::{Deserialize, Serialize};

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::{AtomicCommand, AtomicReply, Dot, Rejection, ReplyRecord};
use crate::format::consensus::{Generation, RaftMessage, Status, VoterId};
use crate::format::dot::Owner;
use crate::format::element::ElementKey;
use crate::format::op::{Action, Op};
use crate::format::seats::SeatMessage;
use crate::format::subscription_kind::SubscriptionKind;
use crate::telemetry::health::SlowCause;
use crate::types::limits::{MAX_POSITION, MAX_SEQUENCE};

/// How many operations of leaders a call may name. A caller that depends on more writes a fence
/// instead.
pub(crate) const MAX_DEPENDENCIES: usize = 4;

/// What has delayed the reply to a probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeReply {
    /// How long it has waited for a write of the Raft log.
    pub(crate) disk_ms: u64,
    /// For how long the sender's thread has not run when it was due, since its start.
    pub(crate) stalled_ms: u64,
}

/// A version vector on the wire.
pub(crate) type WireVector = Vec<(Origin, u64)>;

/// An origin that is Gone and not yet forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GoneOrigin {
    pub(crate) origin: Origin,
    /// If its node timed out, for how long it may still return under a new origin. Otherwise zero.
    pub(crate) held_ms: u64,
    /// For how long the hold of any node that times out still applies to it.
    pub(crate) recent_ms: u64,
}

/// What a node knows of all origins' streams.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownVersions {
    pub(crate) vector: WireVector,
    /// Origins that are Gone and of which the sender stores only shared entries. They still count as known.
    pub(crate) retired: WireVector,
    /// Origins that the sender has forgotten: in a snapshot, all that it has a record of;
    /// otherwise, those that the receiver still mentions.
    pub(crate) forgotten: WireVector,
}

impl KnownVersions {
    /// All entries.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.vector
            .iter()
            .chain(&self.retired)
            .chain(&self.forgotten)
            .copied()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// The first frame on a link, from both sides.
    Hello {
        known: KnownVersions,
        ready: bool,
        /// Origins that are permanently Gone, whose ephemeral entries must not reappear.
        gone: Vec<GoneOrigin>,
        /// Peers that are Up. A joining node should connect to them before it becomes ready.
        up: Vec<(Origin, NodeId)>,
        /// Nodes that are Down or timed out recently, and for how many milliseconds a joining node
        /// counts them too.
        absent: Vec<(NodeId, u64)>,
        /// Origins that may still be running, and for how many milliseconds they delay folds.
        lost: Vec<(Origin, u64)>,
    },
    /// What the sender knows. `resync` asks the peer to push its own stream from there.
    Vector {
        known: KnownVersions,
        ready: bool,
        resync: bool,
    },
    /// Asks for what the peer knows beyond this vector.
    Pull {
        number: u64,
        vector: WireVector,
    },
    /// The pull with this number asked for operations that are not kept any more; a snapshot has
    /// them.
    LogTruncated {
        number: u64,
    },
    /// Operations of an origin, numbered from `first`; their encodings follow.
    Ops {
        origin: Origin,
        first: u64,
        count: u64,
    },
    /// The sender has applied the peer's own operations up to this one.
    Applied {
        seq: u64,
    },
    /// Subscriber counts; [`SubscriberCount`] follow. `reset` discards all earlier counts.
    Interest {
        version: u64,
        reset: bool,
        count: u64,
    },
    /// The sender has applied the peer's interest up to this version.
    InterestApplied {
        version: u64,
    },
    /// Messages; [`Message`](crate::pubsub::message::Message)s follow. `after` is the last of the
    /// sender's own operations before any of them.
    Messages {
        after: u64,
        count: u64,
    },
    /// Origins that are permanently Gone. For a node that timed out, the number is the milliseconds
    /// during which it may still return under a new origin.
    Gone {
        gone: Vec<(Origin, u64)>,
        reason: GoneReason,
    },
    /// Asks for a snapshot under a number of the sender's choice.
    SnapshotRequest {
        id: u64,
    },
    /// The snapshot cannot be served or finished now.
    SnapshotRefused {
        id: u64,
    },
    /// A snapshot chunk; [`SnapshotPart`]s follow. The last chunk carries the version vector, which
    /// was captured before the first.
    Snapshot {
        id: u64,
        parts: u64,
        last: Option<KnownVersions>,
    },
    /// Asks the leader to execute a command once it has applied the caller's operations up to
    /// `after`, and `dependencies`: the writes that leaders made for the caller. `observed` names
    /// the other writes that the caller has applied, unless the leader is known to have them or an
    /// earlier request on this link has named them.
    AtomicRequest {
        number: u64,
        command: AtomicCommand,
        after: u64,
        dependencies: WireVector,
        observed: WireVector,
    },
    /// The result of a command that wrote nothing. Other results are carried by the operation that
    /// the command wrote.
    AtomicReply {
        number: u64,
        outcome: Result<AtomicReply, Rejection>,
    },
    /// Retired. It keeps its number.
    Confirmed,
    /// The caller has cancelled the call.
    Cancel {
        number: u64,
    },
    /// The sender waits for an element of one of these lists, since this moment. `after` and
    /// `observed` are as in an `AtomicRequest`.
    Wait {
        number: u64,
        keys: Vec<Blob>,
        since: WallMs,
        after: u64,
        observed: WireVector,
    },
    /// The list that has an element for the blocked pop with this number, or `None` if there is
    /// none yet.
    Offer {
        number: u64,
        key: Option<Blob>,
    },
    /// The sender has cancelled its blocked pop.
    CancelWait {
        number: u64,
    },
    /// This and the next five are retired. They keep their numbers.
    LeaseRequest,
    LeaseReply,
    LeaseExpired,
    PopsRequest,
    PopsReply,
    Vote,
    /// An operator has removed this node with `FORGET`.
    Forget {
        node: NodeId,
        /// Its origins that were Down at the sender.
        origins: Vec<Origin>,
    },
    /// `count` messages were dropped at this point, because the sender could not keep them. `None`
    /// means any topic.
    Missed {
        topic: Option<Blob>,
        count: u64,
    },
    /// A part of a large message, the next of the sender's; bytes of a
    /// [`Message`](crate::pubsub::message::Message) follow. `after` is the last of the sender's own
    /// operations before it.
    MessagePart {
        after: u64,
        is_last: bool,
    },
    /// The sender waits for `Applied` up to this operation.
    AckRequest {
        seq: u64,
    },
    /// Retired. It keeps its number.
    AtomicRequestAfter,
    /// An `AtomicReply` that takes effect once the sender's operations up to `after` are applied.
    AtomicReplyAfter {
        number: u64,
        outcome: Result<AtomicReply, Rejection>,
        after: u64,
    },
    /// Asks for a third node's operations from `first` to `last`.
    Fetch {
        first: u64,
        last: Dot,
    },
    /// Asks which of these entries the receiver lacks once it has applied `vector`.
    CompareRequest {
        id: u64,
        vector: WireVector,
        keys: Vec<KeyDigests>,
    },
    /// The entries that the sender lacked at `vector`, by their ascending indices in the request.
    CompareReply {
        id: u64,
        vector: WireVector,
        missing: Vec<u32>,
    },
    /// What the sender offers to Redis clients, unless that is nothing.
    RedisRole(RedisRole),
    /// Asks for an `ExpiryReport`, before expired keys are removed or to measure the lag.
    ExpiryCheck {
        number: u64,
    },
    /// The reply to the `ExpiryCheck` with this number.
    ExpiryReport {
        number: u64,
        report: ExpiryReport,
    },
    /// The next bytes of a large frame follow. Snapshots use a link's bulk queue, whose frames are
    /// reassembled separately.
    Fragment {
        is_bulk: bool,
        is_last: bool,
    },
    /// When a backup was last restored, if ever. It precedes `Hello`.
    Restored {
        at: WallMs,
    },
    /// The host and port at which clients reach the sender's Redis port, if those are configured.
    RedisHost {
        host: String,
        port: u16,
    },
    Status(Box<Status>),
    /// A message from the voter in the sender's last `Status`.
    Raft {
        generation: Generation,
        to: VoterId,
        message: Box<RaftMessage>,
    },
    /// The reply to a `Status` in which a node reports that it is leaving.
    LeaveAck,
    /// Whether the sender's volume has room only for deletions and compaction.
    DiskFull(bool),
    /// How many messages and `Missed` frames the sender has received from this incarnation of the
    /// peer. The first on a link follows `Hello`, and the peer resends the rest.
    Received {
        count: u64,
    },
    /// Asks for `Received`. With `is_last`, the sender is leaving and has sent all its messages.
    ReceiptRequest {
        is_last: bool,
    },
    /// Retired. It keeps its number.
    LeaseRenewal,
    /// Asks for a `ProbeReply`. `verdict` says why the sender finds the receiver slow, if it does.
    Probe {
        verdict: Option<SlowCause>,
    },
    ProbeReply(ProbeReply),
    /// Why the sender serves no atomic commands, or `None` when it has recovered.
    Slow(Option<SlowCause>),
    /// The sender cannot push, or cannot serve a `Fetch` for, the next operations of this origin that
    /// the receiver lacks.
    OpsUnavailable {
        origin: Origin,
    },
    /// The sender has published before it first learned of the receiver's subscriptions.
    EarlierPublishes,
    /// Asks for a `PublishReport` on these topics and patterns.
    PublishQuery {
        names: Vec<(SubscriptionKind, Blob)>,
    },
    /// For each name of the query, the least time since the sender last published on it, or `None` if
    /// it never has.
    PublishReport {
        ages_ms: Vec<Option<u64>>,
    },
    /// The sender's last operation, which may not have been pushed yet.
    Position {
        seq: u64,
    },
    /// The sender has found the receiver slow while a `Probe` is unanswered.
    Verdict(SlowCause),
    /// Replaces the sender's previous report. The first on a link precedes `Hello`.
    Files(Box<FileReport>),
    Seats(Box<SeatMessage>),
}

/// A starting node's own file, and the unused files in its directories by the names of their nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileReport {
    /// Whether it has started from a file of a cluster, and not from an empty directory.
    pub(crate) has_own_file: bool,
    /// Those that it has yet to read.
    pub(crate) unmerged: BTreeSet<NodeId>,
    pub(crate) merged: BTreeSet<NodeId>,
    /// Those whose Raft logs it has taken over and deleted.
    pub(crate) retired_voters: BTreeSet<NodeId>,
}

/// States that `vector` covers all of the sender's renewals of deadlines up to `time`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExpiryReport {
    pub(crate) time: WallMs,
    pub(crate) vector: WireVector,
    /// Whether the vector has covered the data files of all nodes at some time since the last full
    /// cluster shutdown.
    pub(crate) has_merged_all_files: bool,
}

/// What a node offers to Redis clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RedisRole {
    /// Whether it may become the primary.
    pub(crate) is_candidate: bool,
    /// The address of its Redis port.
    pub(crate) address: Option<SocketAddr>,
}

/// Digests of some entries of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyDigests {
    pub(crate) key: Blob,
    pub(crate) entries: Vec<EntryDigest>,
}

/// Where to find an entry, and a hash of its tag and content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryDigest {
    pub(crate) slot: EntrySlot,
    pub(crate) seq: u64,
    /// The entry's origin, unless the entry is shared.
    pub(crate) owned_by: Option<Origin>,
    pub(crate) hash: u32,
}

/// The location of an entry in its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EntrySlot {
    String,
    Expiry,
    Member(Blob),
    Field(Blob),
    Element(ElementKey),
}

/// A number of subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SubscriberCount<'a> {
    pub(crate) kind: SubscriptionKind,
    #[serde(borrow)]
    pub(crate) name: Raw<'a>,
    pub(crate) count: u32,
}

/// An entry's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireTag {
    pub(crate) origin: Origin,
    pub(crate) owner: Owner,
    pub(crate) seq: u64,
    pub(crate) stamp: Hlc,
}

/// An entry of a register.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WireContent<'a> {
    Value {
        #[serde(borrow)]
        value: Raw<'a>,
        expiry: WireExpiry,
    },
    Count {
        epoch: u64,
        total: i64,
        erased_through: u64,
        erased: i64,
    },
    /// A contribution that was erased whole, and how far.
    Tombstone { epoch: u64, total: i64 },
}

/// What a value says about its key's expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WireExpiry {
    Superseded,
    Never,
    At(WallMs),
}

/// A part of a snapshot: a key, or entries of the key named last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotPart<'a> {
    /// Starts the entries of this key.
    Key(#[serde(borrow)] Raw<'a>),
    /// An entry of the string.
    String(WireTag, #[serde(borrow)] WireContent<'a>),
    /// An entry of a field.
    Field(
        #[serde(borrow)] Raw<'a>,
        WireTag,
        #[serde(borrow)] WireContent<'a>,
    ),
    /// An entry of a member.
    Member(#[serde(borrow)] Raw<'a>, WireTag),
    /// An expiry entry.
    Expiry(WireTag, Option<WallMs>),
    /// An element of a list.
    Element(ElementKey, Owner, #[serde(borrow)] Raw<'a>),
    /// A caller has received all results up to this call number.
    ResultsAcked(Origin, u64),
    /// A call's result, and the operation that carried it.
    CallResult(Origin, u64, ReplyRecord),
}

/// Encodes a frame; what follows it is appended to the result.
pub(crate) fn encode(frame: &Frame) -> Vec<u8> {
    codec::encode(frame)
}

/// Whether a payload is a [`Frame::Messages`], without decoding it.
#[inline]
pub(crate) fn is_messages(payload: &[u8]) -> bool {
    const MESSAGES_TAG: u8 = 8;
    payload.starts_with(&[codec::CODEC_VERSION, MESSAGES_TAG])
}

/// Takes the frame off the front of a payload.
pub(crate) fn decode(payload: &mut &[u8]) -> Result<Frame, CodecError> {
    let frame: Frame = codec::decode_next_versioned(payload)?;
    let known = match &frame {
        Frame::Hello { known, .. } | Frame::Vector { known, .. } => Some(known),
        Frame::Snapshot { last, .. } => last.as_ref(),
        Frame::Pull { vector, .. }
        | Frame::CompareRequest { vector, .. }
        | Frame::CompareReply { vector, .. }
        | Frame::ExpiryReport {
            report: ExpiryReport { vector, .. },
            ..
        } => {
            check_vector(vector)?;
            None
        }
        Frame::Ops { first: seq, .. }
        | Frame::Applied { seq }
        | Frame::AckRequest { seq }
        | Frame::Position { seq }
        | Frame::Messages { after: seq, .. }
        | Frame::MessagePart { after: seq, .. }
        | Frame::AtomicReply { number: seq, .. }
        | Frame::Cancel { number: seq }
        | Frame::Received { count: seq }
        | Frame::Offer { number: seq, .. }
        | Frame::CancelWait { number: seq } => return check_sequence(*seq).map(|()| frame),
        Frame::AtomicRequest {
            number,
            dependencies,
            observed,
            ..
        } => {
            if dependencies.len() > MAX_DEPENDENCIES {
                return Err(CodecError::malformed(
                    "a call with more dependencies than MAX_DEPENDENCIES",
                ));
            }
            check_sequence(*number)?;
            check_vector(dependencies)?;
            check_vector(observed)?;
            None
        }
        Frame::Wait {
            number,
            after,
            observed,
            ..
        } => {
            check_sequence(*number.max(after))?;
            check_vector(observed)?;
            None
        }
        Frame::AtomicReplyAfter {
            number: one,
            after: other,
            ..
        }
        | Frame::Fetch {
            first: one,
            last: Dot { seq: other, .. },
        } => {
            check_sequence(*one.max(other))?;
            None
        }
        Frame::Status(status) if !status.is_valid() => {
            return Err(CodecError::malformed("a status with a number out of range"));
        }
        Frame::Raft { message, .. } if !message.is_valid() => {
            return Err(CodecError::malformed("an inconsistent Raft message"));
        }
        Frame::Seats(message) if !message.is_valid() => {
            return Err(CodecError::malformed(
                "a seat message with a number out of range",
            ));
        }
        Frame::LogTruncated { .. }
        | Frame::Interest { .. }
        | Frame::InterestApplied { .. }
        | Frame::Gone { .. }
        | Frame::SnapshotRequest { .. }
        | Frame::SnapshotRefused { .. }
        | Frame::LeaseRequest
        | Frame::LeaseRenewal
        | Frame::Probe { .. }
        | Frame::ProbeReply(_)
        | Frame::Slow(_)
        | Frame::Verdict(_)
        | Frame::OpsUnavailable { .. }
        | Frame::EarlierPublishes
        | Frame::PublishQuery { .. }
        | Frame::PublishReport { .. }
        | Frame::LeaseReply
        | Frame::Vote
        | Frame::Confirmed
        | Frame::LeaseExpired
        | Frame::PopsRequest
        | Frame::PopsReply
        | Frame::AtomicRequestAfter
        | Frame::Status(_)
        | Frame::Raft { .. }
        | Frame::LeaveAck
        | Frame::ReceiptRequest { .. }
        | Frame::Forget { .. }
        | Frame::RedisRole(_)
        | Frame::Restored { .. }
        | Frame::DiskFull(_)
        | Frame::Files(_)
        | Frame::Seats(_)
        | Frame::RedisHost { .. }
        | Frame::ExpiryCheck { .. }
        | Frame::Fragment { .. }
        | Frame::Missed { .. } => None,
    };
    known
        .into_iter()
        .flat_map(KnownVersions::iter)
        .try_for_each(|(_, seq)| check_sequence(seq))?;
    Ok(frame)
}

fn check_vector(vector: &[(Origin, u64)]) -> Result<(), CodecError> {
    vector.iter().try_for_each(|(_, seq)| check_sequence(*seq))
}

/// Takes an operation off the front of a run.
pub(crate) fn decode_op<'a>(run: &mut &'a [u8]) -> Result<Op<'a>, CodecError> {
    let op: Op<'_> = codec::decode_next(run)?;
    match &op.action {
        Action::Incr { step, .. } => check_sequence(step.epoch)?,
        Action::Push {
            position, values, ..
        } => {
            check_position(*position)?;
            check_not_empty(values)?;
        }
        Action::Sadd { members, .. } => check_not_empty(members)?,
        Action::Pop { element, .. } => check_element_key(element)?,
        Action::ResultsAcked { through } => check_sequence(*through)?,
        Action::Set { .. }
        | Action::Del { .. }
        | Action::Srem { .. }
        | Action::Hset { .. }
        | Action::Hdel { .. }
        | Action::Expire { .. }
        | Action::EndSession { .. } => {}
    }
    op.result
        .iter()
        .try_for_each(|result| check_sequence(result.number))?;
    if let Some(observed) = op.action.observed() {
        observed
            .dots
            .iter()
            .try_for_each(|(_, seq)| check_sequence(*seq))?;
        observed
            .counts
            .iter()
            .try_for_each(|count| check_sequence(count.seq.max(count.epoch)))?;
    }
    Ok(op)
}

/// Takes a part of a snapshot off the front of a chunk.
pub(crate) fn decode_part<'a>(chunk: &mut &'a [u8]) -> Result<SnapshotPart<'a>, CodecError> {
    let part: SnapshotPart<'_> = codec::decode_next(chunk)?;
    match &part {
        SnapshotPart::Key(_) => {}
        SnapshotPart::ResultsAcked(_, through) => check_sequence(*through)?,
        SnapshotPart::Element(name, ..) => check_element_key(name)?,
        SnapshotPart::CallResult(_, number, record) => {
            check_sequence(*number)?;
            check_sequence(record.dot.seq)?;
            record
                .popped
                .iter()
                .try_for_each(|taken| check_element_key(&taken.element))?;
        }
        SnapshotPart::Member(_, tag) | SnapshotPart::Expiry(tag, _) => check_sequence(tag.seq)?,
        SnapshotPart::String(tag, content) | SnapshotPart::Field(_, tag, content) => {
            check_sequence(tag.seq)?;
            match content {
                WireContent::Value { .. } => {}
                WireContent::Tombstone { epoch, .. } => check_sequence(*epoch)?,
                WireContent::Count {
                    epoch,
                    erased_through,
                    ..
                } => {
                    check_sequence(*epoch)?;
                    if *erased_through >= tag.seq {
                        return Err(CodecError::malformed(
                            "a counter contribution that is erased beyond its last operation",
                        ));
                    }
                }
            }
        }
    }
    Ok(part)
}

/// Rejects an empty addition, which would create a container without entries.
fn check_not_empty(values: &RawList<'_>) -> Result<(), CodecError> {
    if values.0.is_empty() {
        Err(CodecError::malformed("an addition with no values"))
    } else {
        Ok(())
    }
}

fn check_element_key(name: &ElementKey) -> Result<(), CodecError> {
    check_sequence(name.seq)?;
    check_position(name.position)
}

fn check_position(position: i64) -> Result<(), CodecError> {
    if !(-MAX_POSITION..=MAX_POSITION).contains(&position) {
        return Err(CodecError::malformed("a position beyond MAX_POSITION"));
    }
    Ok(())
}

pub(crate) fn check_sequence(seq: u64) -> Result<(), CodecError> {
    if seq > MAX_SEQUENCE {
        return Err(CodecError::malformed(
            "a sequence number beyond MAX_SEQUENCE",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::element::End;

    fn request_after(dependencies: usize) -> Frame {
        let command = AtomicCommand::Pop {
            end: End::Left,
            key: b"k"[..].into(),
            wait: None,
        };
        Frame::AtomicRequest {
            number: 1,
            command,
            after: 0,
            dependencies: vec![(Origin(1), 1); dependencies],
            observed: vec![],
        }
    }

    #[test]
    fn a_call_with_too_many_dependencies_is_malformed() {
        assert!(decode(&mut &encode(&request_after(MAX_DEPENDENCIES + 1))[..]).is_err());
    }

    #[test]
    #[allow(clippy::too_many_lines)] // one case for each frame
    fn the_numbers_on_the_wire_stay() {
        let by = Dot {
            origin: Origin(1),
            seq: 2,
        };
        let frames = [
            (
                Frame::Hello {
                    known: KnownVersions::default(),
                    ready: false,
                    gone: vec![],
                    up: vec![],
                    absent: vec![],
                    lost: vec![],
                },
                0,
            ),
            (
                Frame::Vector {
                    known: KnownVersions::default(),
                    ready: false,
                    resync: false,
                },
                1,
            ),
            (
                Frame::Pull {
                    number: 1,
                    vector: vec![],
                },
                2,
            ),
            (Frame::LogTruncated { number: 1 }, 3),
            (
                Frame::Ops {
                    origin: Origin(1),
                    first: 1,
                    count: 1,
                },
                4,
            ),
            (Frame::Applied { seq: 1 }, 5),
            (
                Frame::Interest {
                    version: 1,
                    reset: false,
                    count: 0,
                },
                6,
            ),
            (Frame::InterestApplied { version: 1 }, 7),
            (Frame::Messages { after: 0, count: 0 }, 8),
            (
                Frame::Gone {
                    gone: vec![],
                    reason: GoneReason::Left,
                },
                9,
            ),
            (Frame::SnapshotRequest { id: 1 }, 10),
            (Frame::SnapshotRefused { id: 1 }, 11),
            (
                Frame::Snapshot {
                    id: 1,
                    parts: 0,
                    last: None,
                },
                12,
            ),
            (request_after(MAX_DEPENDENCIES), 13),
            (
                Frame::AtomicReply {
                    number: 1,
                    outcome: Ok(AtomicReply::Nil),
                },
                14,
            ),
            (Frame::Confirmed, 15),
            (Frame::Cancel { number: 1 }, 16),
            (
                Frame::Wait {
                    number: 1,
                    keys: vec![],
                    since: WallMs(1),
                    after: 0,
                    observed: vec![],
                },
                17,
            ),
            (
                Frame::Offer {
                    number: 1,
                    key: None,
                },
                18,
            ),
            (Frame::CancelWait { number: 1 }, 19),
            (Frame::LeaseRequest, 20),
            (Frame::LeaseReply, 21),
            (Frame::LeaseExpired, 22),
            (Frame::PopsRequest, 23),
            (Frame::PopsReply, 24),
            (Frame::Vote, 25),
            (
                Frame::Forget {
                    node: NodeId::new("n").unwrap(),
                    origins: vec![],
                },
                26,
            ),
            (
                Frame::Missed {
                    topic: None,
                    count: 1,
                },
                27,
            ),
            (
                Frame::MessagePart {
                    after: 1,
                    is_last: true,
                },
                28,
            ),
            (Frame::AckRequest { seq: 1 }, 29),
            (Frame::AtomicRequestAfter, 30),
            (
                Frame::AtomicReplyAfter {
                    number: 1,
                    outcome: Ok(AtomicReply::Nil),
                    after: 1,
                },
                31,
            ),
            (Frame::Fetch { first: 1, last: by }, 32),
            (
                Frame::CompareRequest {
                    id: 1,
                    vector: vec![],
                    keys: vec![],
                },
                33,
            ),
            (
                Frame::CompareReply {
                    id: 1,
                    vector: vec![],
                    missing: vec![],
                },
                34,
            ),
            (Frame::RedisRole(RedisRole::default()), 35),
            (Frame::ExpiryCheck { number: 1 }, 36),
            (Frame::Restored { at: WallMs(1) }, 39),
            (
                Frame::RedisHost {
                    host: "a".into(),
                    port: 1,
                },
                40,
            ),
            (
                Frame::ExpiryReport {
                    number: 1,
                    report: ExpiryReport {
                        time: WallMs(1),
                        vector: vec![],
                        has_merged_all_files: true,
                    },
                },
                37,
            ),
            (
                Frame::Fragment {
                    is_bulk: true,
                    is_last: true,
                },
                38,
            ),
        ];
        for (frame, number) in frames {
            let bytes = encode(&frame);
            assert_eq!(bytes[1], number, "{frame:?}");
            assert_eq!(is_messages(&bytes), matches!(frame, Frame::Messages { .. }));
            assert_eq!(decode(&mut &bytes[..]), Ok(frame));
        }
    }
}
