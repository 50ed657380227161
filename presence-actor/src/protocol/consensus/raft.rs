//! The Raft library behind a small interface. No other file imports it.
//!
//! The library decides terms, votes, the log and the commit index. It has no timers, and stores no
//! payloads. This file adds the payloads and flow control: a follower has at most one unanswered
//! `Append` with entries, so one that is slow costs the leader nothing.
//!
//! An `Append` is numbered, and a reply repeats the number. Replies from a quorum therefore show
//! that this node was still the leader after a given moment, which is Raft's read index.
//!
//! The followers that confirm a read first are the *read quorum*, and only they are asked for the
//! next reads. The shell resets it after a few milliseconds, so a follower that stalls delays a read
//! no longer than that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use headcount_cluster::Origin;
use noraft::{Action, ClusterConfig, LogEntries, LogEntry, LogIndex, LogPosition, Message, Term};

use crate::format::atomic::Dot;
use crate::format::consensus::{
    Append, Chunk, Configuration, Entry, LogRecord, Members, Position, RaftMessage, RoundEnd,
    Snapshot, VoterId,
};

/// The size of the entries into which a large round is split.
const CHUNK_BYTES: usize = 256 * 1024;

/// The size at which an `Append` takes no further entry. A follower gets this much in each round
/// trip, and all commands wait for a large round.
const APPEND_BYTES: usize = 8 << 20;

/// The accounted size of an entry without its operations.
const ENTRY_OVERHEAD_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Raft {
    node: noraft::Node,
    /// The payloads of the entries, by index.
    chunks: BTreeMap<u64, Chunk>,
    chunk_bytes: usize,
    /// The names of the members of all configurations in the log.
    names: Members,
    /// The latest configuration, and an index that is not before the first entry with its members.
    configuration: Configuration,
    configuration_index: u64,
    /// The last operation before the first entry.
    compacted_op: Option<Dot>,
    applied: Applied,
    followers: BTreeMap<VoterId, Follower>,
    last_number: u64,
    /// Followers must answer an `Append` with at least this number.
    read_number: u64,
    /// Empty if reads go to all followers.
    read_quorum: Vec<VoterId>,
    outputs: VecDeque<Output>,
}

/// How far the log is applied to the replica. It is never inside a round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Applied {
    pub(super) index: u64,
    pub(super) last_op: Option<Dot>,
}

/// What the leader has sent to a follower.
#[derive(Debug, Default)]
struct Follower {
    /// The number of the `Append` whose reply is awaited.
    awaited: Option<u64>,
    /// The same for one that only confirms a read. Entries do not wait for it, because the leader's
    /// lease is renewed beside the rounds.
    asked: Option<u64>,
    answered: u64,
    /// The end of the last `Append`, and its commit index.
    sent: Position,
    sent_commit: u64,
}

impl Follower {
    /// The number of an `Append` that has no reply yet.
    fn unanswered(&self) -> Option<u64> {
        self.awaited.or(self.asked)
    }
}

/// A record must be on disk before the messages after it are sent.
#[derive(Debug)]
pub(super) enum Output {
    Save(LogRecord),
    Send(VoterId, RaftMessage),
}

/// The entries that are applied next.
#[derive(Debug)]
pub(super) struct NextEntries {
    pub(super) last: Position,
    /// `None` for entries without operations.
    pub(super) round: Option<(Bytes, RoundEnd)>,
}

/// The log contradicts the leader's, which means that the node's files were replaced by older ones.
#[derive(Debug)]
pub(super) struct LogIsStale;

impl Raft {
    /// A node with an empty log.
    pub(super) fn new(id: VoterId) -> Self {
        Self::from_snapshot(id, &Snapshot::default())
    }

    /// A node whose log has no entries after the snapshot.
    pub(super) fn from_snapshot(id: VoterId, snapshot: &Snapshot) -> Self {
        let mut names = Members::new();
        let config = to_config(&snapshot.configuration, &mut names);
        let log = noraft::Log::new(config, LogEntries::new(snapshot.position.into()));
        Self {
            node: noraft::Node::restart(id.0.into(), snapshot.position.term.into(), None, log),
            chunks: BTreeMap::new(),
            chunk_bytes: 0,
            names,
            configuration: snapshot.configuration.clone(),
            configuration_index: snapshot.position.index,
            compacted_op: snapshot.last_op,
            applied: Applied {
                index: snapshot.position.index,
                last_op: snapshot.last_op,
            },
            followers: BTreeMap::new(),
            last_number: 0,
            read_number: 0,
            read_quorum: Vec::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Replays the records after a snapshot. Returns `None` if they do not continue it.
    pub(super) fn restore(
        id: VoterId,
        snapshot: &Snapshot,
        records: impl Iterator<Item = LogRecord>,
    ) -> Option<Self> {
        let mut raft = Self::from_snapshot(id, snapshot);
        let (mut log, mut vote) = (raft.node.log().clone(), (raft.term(), None));
        for record in records {
            match record {
                LogRecord::Start { .. } => return None,
                LogRecord::Vote { term, voted_for } => vote = (term, voted_for),
                LogRecord::Entries { previous, entries } => {
                    let suffix = raft.import_entries(previous, &entries);
                    log.append_suffix(&suffix).then_some(())?;
                    raft.replace_chunks(previous.index, previous.index, entries);
                }
            }
        }
        let voted_for = vote.1.map(|id| id.0.into());
        raft.node = noraft::Node::restart(raft.node.id(), vote.0.into(), voted_for, log);
        raft.collect_actions();
        Some(raft)
    }

    pub(super) fn id(&self) -> VoterId {
        VoterId(self.node.id().get())
    }

    pub(super) fn term(&self) -> u64 {
        self.node.current_term().get()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.role().is_leader()
    }

    pub(super) fn first_index(&self) -> u64 {
        self.node.log().snapshot_position().index.get() + 1
    }

    pub(super) fn last(&self) -> Position {
        self.node.log().last_position().into()
    }

    pub(super) fn commit_index(&self) -> u64 {
        self.node.commit_index().get()
    }

    /// The last index that a quorum has saved without this leader, or else zero. A leader's own
    /// disk need not be part of the quorum: see section 10.2.1 of Ongaro's dissertation.
    pub(super) fn committed_by_followers(&self) -> u64 {
        if !self.is_leader() || !self.has_committed_in_term() {
            return 0;
        }
        let matched = |id| self.matched(id).filter(|_| id != self.id());
        let is_on_quorum =
            |index: &u64| (self.configuration).is_quorum(|id, _| matched(id) >= Some(*index));
        let voters = self.configuration.all_voters();
        let indexes = voters.filter_map(|(id, _)| matched(*id));
        (indexes.filter(is_on_quorum).max()).map_or(0, |index| index.min(self.commit_index()))
    }

    /// Whether an entry of the current term is committed, and with it all earlier ones.
    pub(super) fn has_committed_in_term(&self) -> bool {
        let entries = self.node.log().entries();
        entries.get_term(self.applied.index.into()) == Some(self.node.current_term())
    }

    pub(super) fn applied(&self) -> Applied {
        self.applied
    }

    /// The latest configuration in the log, committed or not.
    pub(super) fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    pub(super) fn configuration_index(&self) -> u64 {
        self.configuration_index
    }

    /// The last index that a follower has acknowledged to this leader.
    pub(super) fn matched(&self, id: VoterId) -> Option<u64> {
        (self.node.follower_match_index(id.0.into())).map(LogIndex::get)
    }

    /// The approximate size of the log.
    pub(super) fn bytes(&self) -> usize {
        self.chunk_bytes + self.node.log().entries().len() * ENTRY_OVERHEAD_BYTES
    }

    pub(super) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Starts an election.
    pub(super) fn campaign(&mut self) {
        self.followers.clear();
        self.node.handle_election_timeout();
        self.collect_actions();
    }

    /// Makes a leader a follower, as if it had restarted.
    pub(super) fn resign(&mut self) {
        let (node, log) = (&self.node, self.node.log().clone());
        self.node = noraft::Node::restart(node.id(), node.current_term(), node.voted_for(), log);
    }

    /// Appends the operations of a round to the leader's log. Returns the index of their last entry.
    pub(super) fn propose(&mut self, mut ops: Bytes, end: RoundEnd) -> u64 {
        let mut end = Some(end);
        while end.is_some() {
            let bytes = ops.split_to(ops.len().min(CHUNK_BYTES));
            let end = end.take_if(|_| ops.is_empty());
            let previous = self.last().index;
            self.replace_chunks(previous, previous, vec![Entry::Chunk(Chunk { bytes, end })]);
            self.node.propose_command();
            self.collect_actions();
        }
        self.last().index
    }

    /// Changes the learners, or begins a change of the voters.
    pub(super) fn propose_configuration(&mut self, configuration: &Configuration) {
        let config = to_config(configuration, &mut self.names);
        self.node.propose_config(config);
        self.collect_actions();
    }

    /// Asks the followers to confirm that this node is still the leader. Returns the number for
    /// [`is_read_confirmed`](Self::is_read_confirmed).
    pub(super) fn begin_read(&mut self) -> u64 {
        self.read_number = self.last_number + 1;
        self.read_number
    }

    pub(super) fn is_read_confirmed(&self, number: u64) -> bool {
        let has_answered = |id| (self.followers.get(&id)).is_some_and(|it| it.answered >= number);
        (self.configuration).is_quorum(|id, _| id == self.id() || has_answered(id))
    }

    /// Chooses the read quorum after a confirmed read, unless there is one.
    pub(super) fn end_read(&mut self, number: u64) {
        if self.read_quorum.is_empty() {
            let answered = self
                .followers
                .iter()
                .filter(|(_, it)| it.answered >= number);
            self.read_quorum.extend(answered.map(|(id, _)| *id));
        }
    }

    pub(super) fn has_read_quorum(&self) -> bool {
        !self.read_quorum.is_empty()
    }

    pub(super) fn reset_read_quorum(&mut self) {
        self.read_quorum.clear();
    }

    /// Sends what followers lack besides entries: confirmations of reads, and the commit index.
    pub(super) fn update_followers(&mut self) {
        if !self.is_leader() {
            return;
        }
        let is_reading = !self.is_read_confirmed(self.read_number);
        for id in self.peers() {
            let follower = self.followers.entry(id).or_default();
            let is_asked =
                is_reading && (self.read_quorum.is_empty() || self.read_quorum.contains(&id));
            if is_asked && follower.unanswered().is_none() && follower.answered < self.read_number {
                self.send_heartbeat(id);
                let follower = self.followers.entry(id).or_default();
                follower.asked = follower.awaited.take();
            } else if follower.sent_commit < self.applied.index.min(follower.sent.index) {
                let previous = follower.sent;
                self.send_append(id, None, previous, Vec::new(), None);
            }
        }
    }

    /// The followers that have not answered an `Append` with at most this number.
    pub(super) fn overdue_followers(&self, number: u64) -> Vec<VoterId> {
        let followers = self.followers.iter();
        let overdue = followers.filter(|(_, it)| it.unanswered().is_some_and(|it| it <= number));
        overdue.map(|(id, _)| *id).collect()
    }

    pub(super) fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Sends an `Append` without entries. Its reply resumes replication if a message was lost.
    pub(super) fn send_heartbeat(&mut self, to: VoterId) {
        if self.is_leader() && to != self.id() && self.configuration.contains(to) {
            self.last_number += 1;
            self.send_append(to, Some(self.last_number), self.last(), Vec::new(), None);
        }
    }

    /// Handles a message. An `Append` must wait until its dependencies are applied.
    pub(super) fn handle(
        &mut self,
        sender: VoterId,
        message: RaftMessage,
    ) -> Result<(), LogIsStale> {
        let from = sender.0.into();
        let message = match message {
            RaftMessage::Append(append) => return self.handle_append(sender, append),
            RaftMessage::RequestVote { term, last } => Message::RequestVoteCall {
                from,
                term: term.into(),
                last_position: last.into(),
            },
            RaftMessage::Vote { term, is_granted } => Message::RequestVoteReply {
                from,
                term: term.into(),
                vote_granted: is_granted,
            },
            RaftMessage::Appended { term, number, last } => {
                if term == self.term()
                    && let Some(follower) = self.followers.get_mut(&sender)
                {
                    follower.answered = follower.answered.max(number);
                    follower.awaited.take_if(|awaited| *awaited <= number);
                    follower.asked.take_if(|asked| *asked <= number);
                }
                Message::AppendEntriesReply {
                    from,
                    term: term.into(),
                    last_position: last.into(),
                }
            }
        };
        self.node.handle_message(&message).or(Err(LogIsStale))?;
        self.collect_actions();
        Ok(())
    }

    fn handle_append(&mut self, leader: VoterId, append: Append) -> Result<(), LogIsStale> {
        let is_current = append.term >= self.term();
        if is_current && append.matched > self.last().index {
            return Err(LogIsStale);
        }
        let message = Message::AppendEntriesCall {
            from: leader.0.into(),
            term: append.term.into(),
            commit_index: append.commit.into(),
            entries: self.import_entries(append.previous, &append.entries),
        };
        self.node.handle_message(&message).or(Err(LogIsStale))?;
        let actions = self.node.actions_mut();
        actions.send_messages.clear();
        if let Some(appended) = &actions.append_log_entries {
            let kept = appended.prev_position().index.get();
            self.replace_chunks(kept, append.previous.index, append.entries);
        }
        self.collect_actions();
        if let Some(snapshot) = append.snapshot.filter(|_| is_current) {
            self.install(&snapshot);
        }
        if let Some(number) = append.number {
            let (term, last) = (self.term(), self.last());
            let reply = RaftMessage::Appended { term, number, last };
            self.outputs.push_back(Output::Send(leader, reply));
        }
        Ok(())
    }

    /// The next entries up to index `limit` that can be applied together.
    pub(super) fn next_entries(&self, limit: u64) -> Option<NextEntries> {
        let entries = self.node.log().entries();
        let first = self.applied.index + 1;
        let position_of = |index: u64| {
            let term = entries.get_term(index.into())?.get();
            (index <= limit).then_some(Position { term, index })
        };
        let mut parts: Vec<&[u8]> = Vec::new();
        for index in first.. {
            let last = position_of(index)?;
            if entries.get_entry(index.into())? != LogEntry::Command {
                // If parts precede it, their leader was replaced before it had sent the last one.
                return Some(NextEntries { last, round: None });
            }
            let chunk = self.chunks.get(&index)?;
            parts.push(&chunk.bytes);
            if let Some(end) = chunk.end.clone() {
                let ops = match parts[..] {
                    [_] => chunk.bytes.clone(),
                    _ => parts.concat().into(),
                };
                let round = Some((ops, end));
                return Some(NextEntries { last, round });
            }
        }
        None
    }

    pub(super) fn set_applied(&mut self, index: u64, last_op: Option<Dot>) {
        let last_op = last_op.or(self.applied.last_op);
        self.applied = Applied { index, last_op };
    }

    /// Drops the entries up to a point that has been applied.
    pub(super) fn compact(&mut self, through: Applied) {
        if through.index >= self.first_index()
            && let Some(snapshot) = self.snapshot_at(through)
        {
            self.install(&snapshot);
        }
    }

    /// The start of the log, and the records from which the rest can be restored.
    pub(super) fn checkpoint(&self) -> (Snapshot, Vec<LogRecord>) {
        let log = self.node.log();
        let snapshot = Snapshot {
            position: log.snapshot_position().into(),
            configuration: self.to_configuration(log.snapshot_config()),
            last_op: self.compacted_op,
        };
        let mut records = vec![self.vote_record()];
        let mut previous = snapshot.position;
        for (position, entry) in log.entries().iter_with_positions() {
            let entries = Vec::from_iter(self.to_entry(position, &entry));
            records.push(LogRecord::Entries { previous, entries });
            previous = position.into();
        }
        (snapshot, records)
    }

    fn snapshot_at(&self, applied: Applied) -> Option<Snapshot> {
        let (position, config) = (self.node.log()).get_position_and_config(applied.index.into())?;
        Some(Snapshot {
            position: position.into(),
            configuration: self.to_configuration(config),
            last_op: applied.last_op,
        })
    }

    fn install(&mut self, snapshot: &Snapshot) {
        let config = to_config(&snapshot.configuration, &mut self.names);
        if !(self.node).handle_snapshot_installed(snapshot.position.into(), config) {
            return;
        }
        let index = snapshot.position.index;
        let later = self.chunks.split_off(&(index + 1));
        let dropped = std::mem::replace(&mut self.chunks, later);
        self.chunk_bytes -= dropped.values().map(|it| it.bytes.len()).sum::<usize>();
        self.compacted_op = snapshot.last_op;
        if self.applied.index < index {
            self.set_applied(index, snapshot.last_op);
        }
        self.collect_actions();
        // Later entries may have changed the configuration, and changed it back.
        let mut entries = self.node.log().entries().iter();
        if !entries.any(|entry| matches!(entry, LogEntry::ClusterConfig(_))) {
            self.names.retain(|id, _| self.configuration.contains(*id));
        }
    }

    /// Replaces the payloads after index `kept` with those of the entries after index `previous`.
    fn replace_chunks(&mut self, kept: u64, previous: u64, entries: Vec<Entry>) {
        let dropped = self.chunks.split_off(&(kept + 1));
        self.chunk_bytes -= dropped.values().map(|it| it.bytes.len()).sum::<usize>();
        for (index, entry) in (previous + 1..).zip(entries) {
            if let (true, Entry::Chunk(chunk)) = (index > kept, entry) {
                self.chunk_bytes += chunk.bytes.len();
                self.chunks.insert(index, chunk);
            }
        }
    }

    /// Converts the library's actions to outputs.
    fn collect_actions(&mut self) {
        let config = self.node.config();
        let is_same = |ids: &BTreeSet<noraft::NodeId>, members: &Members| {
            (ids.iter().map(|id| VoterId(id.get()))).eq(members.keys().copied())
        };
        if !(is_same(&config.voters, &self.configuration.voters)
            && is_same(&config.new_voters, &self.configuration.new_voters)
            && is_same(&config.non_voters, &self.configuration.learners))
        {
            self.configuration = self.to_configuration(config);
            self.configuration_index = self.last().index;
            (self.followers).retain(|id, _| self.configuration.contains(*id));
        }
        let actions = self.node.actions_mut();
        if std::mem::take(&mut actions.save_current_term)
            | std::mem::take(&mut actions.save_voted_for)
        {
            self.outputs.push_back(Output::Save(self.vote_record()));
        }
        while let Some(action) = self.node.actions_mut().next() {
            match action {
                Action::SetElectionTimeout | Action::SaveCurrentTerm | Action::SaveVotedFor => {}
                Action::AppendLogEntries(entries) => {
                    let previous = entries.prev_position().into();
                    let (entries, _) = self.to_entries(&entries, usize::MAX);
                    let record = LogRecord::Entries { previous, entries };
                    self.outputs.push_back(Output::Save(record));
                }
                Action::BroadcastMessage(message) => {
                    for to in self.peers() {
                        self.send(to, &message);
                    }
                }
                Action::SendMessage(to, message) => self.send(VoterId(to.get()), &message),
                Action::InstallSnapshot(to) => self.send_snapshot(VoterId(to.get())),
            }
        }
    }

    fn send(&mut self, to: VoterId, message: &Message) {
        let term = message.term().get();
        let message = match *message {
            Message::RequestVoteCall { last_position, .. } => RaftMessage::RequestVote {
                term,
                last: last_position.into(),
            },
            Message::RequestVoteReply { vote_granted, .. } => RaftMessage::Vote {
                term,
                is_granted: vote_granted,
            },
            Message::AppendEntriesCall { ref entries, .. } => {
                if self.is_leader() && self.is_idle(to) {
                    let previous = entries.prev_position().into();
                    let (entries, last) = self.to_entries(entries, APPEND_BYTES);
                    self.last_number += 1;
                    self.send_append(to, Some(self.last_number), previous, entries, None);
                    self.followers.entry(to).or_default().sent = last;
                }
                return;
            }
            // `handle_append` writes these itself, with their numbers.
            Message::AppendEntriesReply { .. } => return,
        };
        self.outputs.push_back(Output::Send(to, message));
    }

    fn send_snapshot(&mut self, to: VoterId) {
        if self.is_idle(to)
            && let Some(snapshot) = self.snapshot_at(self.applied)
        {
            self.last_number += 1;
            let (number, previous) = (Some(self.last_number), snapshot.position);
            self.send_append(to, number, previous, Vec::new(), Some(Box::new(snapshot)));
        }
    }

    fn send_append(
        &mut self,
        to: VoterId,
        number: Option<u64>,
        previous: Position,
        entries: Vec<Entry>,
        snapshot: Option<Box<Snapshot>>,
    ) {
        // The library counts the leader's entries before they are on its disk.
        let commit = self.applied.index;
        let follower = self.followers.entry(to).or_default();
        follower.awaited = follower.awaited.or(number);
        follower.sent = previous;
        follower.sent_commit = commit.min(previous.index + entries.len() as u64);
        let mut dependencies = BTreeMap::<Origin, u64>::new();
        for (origin, seq) in entries.iter().flat_map(Entry::dependencies) {
            let needed = dependencies.entry(*origin).or_default();
            *needed = (*seq).max(*needed);
        }
        let append = Append {
            term: self.term(),
            number,
            previous,
            entries,
            commit,
            matched: self.matched(to).unwrap_or(0),
            snapshot,
            dependencies: dependencies.into_iter().collect(),
        };
        (self.outputs).push_back(Output::Send(to, RaftMessage::Append(append)));
    }

    fn is_idle(&self, id: VoterId) -> bool {
        (self.followers.get(&id)).is_none_or(|it| it.awaited.is_none())
    }

    fn peers(&self) -> smallvec::SmallVec<VoterId, 8> {
        self.node.peers().map(|id| VoterId(id.get())).collect()
    }

    pub(super) fn vote_record(&self) -> LogRecord {
        LogRecord::Vote {
            term: self.term(),
            voted_for: self.node.voted_for().map(|id| VoterId(id.get())),
        }
    }

    /// The first entries, up to about `max_bytes`, and the position of the last of them.
    fn to_entries(&self, entries: &LogEntries, max_bytes: usize) -> (Vec<Entry>, Position) {
        let (mut converted, mut last, mut bytes) = (Vec::new(), entries.prev_position(), 0);
        for (position, entry) in entries.iter_with_positions() {
            let Some(entry) = self
                .to_entry(position, &entry)
                .filter(|_| bytes < max_bytes)
            else {
                break;
            };
            if let Entry::Chunk(chunk) = &entry {
                bytes += chunk.bytes.len();
            }
            bytes += ENTRY_OVERHEAD_BYTES;
            converted.push(entry);
            last = position;
        }
        (converted, last.into())
    }

    fn to_entry(&self, position: LogPosition, entry: &LogEntry) -> Option<Entry> {
        Some(match entry {
            LogEntry::Term(term) => Entry::Term(term.get()),
            LogEntry::ClusterConfig(config) => Entry::Configuration(self.to_configuration(config)),
            LogEntry::Command => Entry::Chunk(self.chunks.get(&position.index.get())?.clone()),
        })
    }

    fn import_entries(&mut self, previous: Position, entries: &[Entry]) -> LogEntries {
        let entries = entries.iter().map(|entry| match entry {
            Entry::Term(term) => LogEntry::Term(Term::new(*term)),
            Entry::Configuration(it) => LogEntry::ClusterConfig(to_config(it, &mut self.names)),
            Entry::Chunk(_) => LogEntry::Command,
        });
        LogEntries::from_iter(previous.into(), entries)
    }

    fn to_configuration(&self, config: &ClusterConfig) -> Configuration {
        let to_members = |ids: &BTreeSet<noraft::NodeId>| {
            let ids = ids.iter().map(|id| VoterId(id.get()));
            let name_of = |id| self.names.get(&id).expect("`to_config` stores every name");
            ids.map(|id| (id, name_of(id).clone())).collect()
        };
        Configuration {
            voters: to_members(&config.voters),
            new_voters: to_members(&config.new_voters),
            learners: to_members(&config.non_voters),
        }
    }
}

/// Converts a configuration for the library, and stores the names of its members.
fn to_config(configuration: &Configuration, names: &mut Members) -> ClusterConfig {
    let mut to_ids = |members: &Members| {
        names.extend(members.clone());
        members.keys().map(|id| id.0.into()).collect()
    };
    ClusterConfig {
        voters: to_ids(&configuration.voters),
        new_voters: to_ids(&configuration.new_voters),
        non_voters: to_ids(&configuration.learners),
    }
}

impl From<Position> for LogPosition {
    fn from(Position { term, index }: Position) -> Self {
        Self::new(term.into(), index.into())
    }
}

impl From<LogPosition> for Position {
    fn from(LogPosition { term, index }: LogPosition) -> Self {
        Self {
            term: term.get(),
            index: index.get(),
        }
    }
}

#[cfg(test)]
mod tests {
    use headcount_cluster::NodeId;

    use super::*;

    #[test]
    fn compaction_keeps_the_name_of_a_learner_that_later_entries_add_and_remove() {
        let member = |id, name| Members::from([(VoterId(id), NodeId::new(name).unwrap())]);
        let before = Configuration {
            voters: member(1, "a"),
            ..Configuration::default()
        };
        let with_learner = Configuration {
            learners: member(2, "b"),
            ..before.clone()
        };
        let snapshot = Snapshot {
            position: Position { term: 1, index: 1 },
            configuration: before.clone(),
            last_op: None,
        };
        let vote = LogRecord::Vote {
            term: 2,
            voted_for: None,
        };
        let entries = LogRecord::Entries {
            previous: snapshot.position,
            entries: vec![
                Entry::Term(2),
                Entry::Configuration(with_learner.clone()),
                Entry::Configuration(before),
            ],
        };
        let mut raft = Raft::restore(VoterId(1), &snapshot, [vote, entries].into_iter()).unwrap();
        raft.set_applied(2, None);
        raft.compact(raft.applied());
        let (snapshot, records) = raft.checkpoint();
        let expected = LogRecord::Entries {
            previous: Position { term: 2, index: 2 },
            entries: vec![Entry::Configuration(with_learner)],
        };
        assert_eq!((snapshot.position.index, &records[1]), (2, &expected));
    }
}
