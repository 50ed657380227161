//! Batches: the pipelined requests that go to the primary together.
//!
//! A batch has data commands and whole transactions. Each batch costs a round, so it also continues
//! past `PUBLISH`. The client's own node publishes those messages when the reply arrives, so they keep
//! their order, and follow the writes that were sent before them.

use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::primitives::codec;

use super::forward::{Request, batch_bytes};
use crate::commands::{self, prelude::*};
use crate::connection::session::{Session, Step};
use crate::execution::transaction::Transaction;
use crate::protocol::parser::{Argv, RequestParser};
use crate::protocol::replies::{Protocol, ReplyWriter};

/// The requests that wait for the primary's reply.
#[derive(Default)]
pub(super) struct Batch(pub(super) Vec<Item>);

#[derive(Clone, Copy)]
pub(super) enum Item {
    /// A request for which the primary sends one reply.
    Command(&'static CommandSpec),
    /// `EXEC`, which is sent after `MULTI` and this many commands. The client has their replies.
    Exec { queued: usize },
    /// `MULTI`, this many commands, and `EXEC`.
    Transaction { queued: usize },
    /// A request that is not sent.
    Publish(&'static CommandSpec),
}

/// A `PUBLISH` among the requests that a [`Step`] answers.
pub(crate) struct DeferredPublish {
    command: &'static CommandSpec,
    /// The number of requests before it, and the size of their replies.
    index: usize,
    offset: usize,
}

impl Item {
    /// The number of requests that the primary gets and answers.
    fn sent(self) -> usize {
        match self {
            Self::Command(_) => 1,
            Self::Exec { queued } | Self::Transaction { queued } => queued + 2,
            Self::Publish(_) => 0,
        }
    }

    /// Whether it changes nothing on the primary.
    pub(super) fn is_read_only(self) -> bool {
        match self {
            Self::Command(command) => command.is_read_only(),
            Self::Exec { .. } | Self::Transaction { .. } => false,
            Self::Publish(_) => true,
        }
    }
}

impl Batch {
    pub(super) fn sent(&self) -> usize {
        self.0.iter().map(|item| item.sent()).sum()
    }

    /// Answers the requests that the primary has executed, given its replies. A transaction that it
    /// has only begun to queue stays unanswered. Returns `None` if the replies are malformed.
    pub(super) fn answer(&self, mut executed: usize, replies: Bytes) -> Option<Step> {
        if self.0.iter().all(|item| matches!(item, Item::Command(_))) {
            return Some(Step {
                consumed: executed,
                replies,
                ..Step::default()
            });
        }
        let mut rest = &replies[..];
        let mut is_malformed = false;
        let step = self.answer_with(|item| {
            executed = executed.checked_sub(item.sent())?;
            let last = (0..item.sent()).try_fold(&[][..], |_, _| split_reply(&mut rest));
            is_malformed = last.is_none();
            last
        });
        (!is_malformed).then_some(step)
    }

    /// Answers items for as long as `result_of` has the reply to their last request.
    pub(super) fn answer_with<'a>(
        &self,
        mut result_of: impl FnMut(Item) -> Option<&'a [u8]>,
    ) -> Step {
        let mut step = Step::default();
        let mut replies = Vec::new();
        for item in self.0.iter().copied() {
            if let Item::Publish(command) = item {
                step.publishes.push(DeferredPublish {
                    command,
                    index: step.consumed,
                    offset: replies.len(),
                });
            } else {
                let Some(result) = result_of(item) else { break };
                if let Item::Transaction { queued } = item {
                    replies.extend_from_slice(b"+OK\r\n");
                    (0..queued).for_each(|_| replies.extend_from_slice(b"+QUEUED\r\n"));
                    step.consumed += queued + 1;
                }
                replies.extend_from_slice(result);
            }
            step.consumed += 1;
        }
        step.replies = replies.into();
        step
    }
}

/// Takes one encoded reply off the front.
fn split_reply<'a>(replies: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = *replies;
    let mut missing: usize = 1;
    while missing > 0 {
        missing -= 1;
        let line = rest.split_off(..=rest.iter().position(|byte| *byte == b'\n')?)?;
        let (kind, text) = line.strip_suffix(b"\r\n")?.split_first()?;
        let length = || str::from_utf8(text).ok()?.parse::<usize>().ok();
        match kind {
            _ if text == b"-1" => {}
            b'$' | b'=' => rest = rest.get(length()?.checked_add(2)?..)?,
            b'*' | b'~' | b'>' => missing = missing.checked_add(length()?)?,
            b'%' => missing = missing.checked_add(length()?.checked_mul(2)?)?,
            _ => {}
        }
    }
    replies.split_off(..replies.len() - rest.len())
}

/// Adds the requests after a batch's first.
struct Builder<'a> {
    session: &'a mut Session,
    out: ReplyWriter,
    last: &'static CommandSpec,
    /// Only a batch that begins with a script carries the user's rules.
    allows_scripts: bool,
    /// False while a `WATCH` awaits its transaction.
    allows_transactions: bool,
    has_publish: bool,
}

impl Builder<'_> {
    /// Encodes the next item. If there is none, a part of one may have been encoded.
    fn next_item<'a>(&mut self, requests: &mut impl Iterator<Item = Argv<'a>>) -> Option<Item> {
        let request = requests.next()?;
        let command = self.resolve(&request)?;
        if command.is_publish() {
            self.has_publish = true;
            return Some(Item::Publish(command));
        }
        if command.takes_lock() && self.session.needs_primary(command) {
            self.encode(command, &request)?;
            return Some(Item::Command(command));
        }
        if !(command.is_multi() && self.allows_transactions) {
            return None;
        }
        self.encode(command, &request)?;
        for (queued, request) in requests.enumerate() {
            let command = self.resolve(&request)?;
            self.encode(command, &request)?;
            if command.is_exec() {
                return Some(Item::Transaction { queued });
            }
            if !command.takes_lock() || command.has(NEEDS_CONNECTION) {
                return None;
            }
            (command.check_queued)(self.session, &request[1..]).ok()?;
        }
        None
    }

    fn resolve(&mut self, request: Args<'_>) -> Option<&'static CommandSpec> {
        if !self.last.is_named(request[0]) {
            self.last = commands::find(request[0])?;
        }
        let args = &request[1..];
        (self.last.accepts_arity(args) && self.session.may_run(self.last, args))
            .then_some(self.last)
    }

    fn encode(&mut self, command: &CommandSpec, request: Args<'_>) -> Option<()> {
        let bytes: usize = request.iter().map(|arg| arg.len()).sum();
        let has_room = self.out.mark() + bytes < batch_bytes(&self.session.server);
        let could_overtake = self.has_publish && (command.is_publish() || command.is_script());
        (has_room && !could_overtake && (self.allows_scripts || !command.is_script()))
            .then(|| self.out.request(request[0], &request[1..]))
    }
}

impl Session {
    /// Returns a request for the primary, and what it consists of.
    pub(super) fn encode_batch(
        &mut self,
        first: &'static CommandSpec,
        parser: &RequestParser,
    ) -> (Vec<u8>, Batch) {
        let mut out = ReplyWriter::default();
        out.output.tail = self.encode_header(false);
        let header_bytes = out.mark();
        let mut items = vec![Item::Command(first)];
        if let Some(transaction) = &self.transaction {
            out.request(b"multi", &[]);
            let mut queued = 0;
            for (command, args) in transaction.commands() {
                out.request(command.name.as_bytes(), &args);
                queued += 1;
            }
            items[0] = Item::Exec { queued };
        }
        let queue_end = out.mark();
        let mut requests = parser.requests();
        if let Some(request) = requests.next() {
            out.request(request[0], &request[1..]);
        }
        let can_continue = self.can_batch() && (first.takes_lock() || first.is_exec());
        let mut builder = Builder {
            out,
            last: first,
            allows_scripts: self.permissions.is_none() || self.has_script(first),
            allows_transactions: first.is_exec() || self.watch.is_none() && !self.is_watch_refused,
            has_publish: false,
            session: self,
        };
        let mut end = builder.out.mark();
        while can_continue && let Some(item) = builder.next_item(&mut requests) {
            items.push(item);
            end = builder.out.mark();
        }
        while items.pop_if(|item| item.sent() == 0).is_some() {}
        let mut request = builder.out.output.tail;
        request.truncate(end);
        if let [Item::Exec { .. }] = items[..] {
            // It may be so long that the acknowledgements of its queue would fill the reply.
            request.truncate(queue_end);
            request.splice(..header_bytes, self.encode_header(true));
            items[0] = Item::Command(first);
        }
        (request, Batch(items))
    }

    fn encode_header(&self, is_transaction: bool) -> Vec<u8> {
        codec::encode(&Request::Execute {
            is_resp3: self.out.protocol == Protocol::Resp3,
            database: self.database,
            watch: self.watch.as_ref().map(|guard| guard.ticket),
            is_transaction,
            client: self.client.label(),
        })
    }

    pub(super) fn has_script(&self, first: &CommandSpec) -> bool {
        let mut queued = self.transaction.iter().flat_map(Transaction::commands);
        first.is_script() || queued.any(|(command, _)| command.is_script())
    }

    /// Writes the replies of a step and consumes its requests, publishing the messages among them.
    pub(crate) fn answer_requests(&mut self, step: &Step, parser: &mut RequestParser) {
        let mut consumed = 0;
        let mut written = 0;
        if !step.publishes.is_empty() {
            let server = Arc::clone(&self.server);
            server.store.write_and_send(|store| {
                server.order_after_forwarded(store);
                for publish in &step.publishes {
                    let replies = &step.replies[written..publish.offset];
                    self.out.output.tail.extend_from_slice(replies);
                    (consumed..publish.index).for_each(|_| parser.pop());
                    (consumed, written) = (publish.index, publish.offset);
                    if let Some(request) = parser.front() {
                        self.run(publish.command, &request[1..], store);
                    }
                }
            });
        }
        self.out
            .output
            .tail
            .extend_from_slice(&step.replies[written..]);
        (consumed..step.consumed).for_each(|_| parser.pop());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_all_kinds_are_split_and_truncated_ones_are_refused() {
        for reply in [
            "+OK\r\n",
            ":-1\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "$4\r\n*1\r\n\r\n",
            "*2\r\n~1\r\n_\r\n%1\r\n,1.5\r\n=5\r\ntxt:\n\r\n",
        ] {
            let both = format!("{reply}:1\r\n");
            assert_eq!(split_reply(&mut both.as_bytes()), Some(reply.as_bytes()));
            for length in 0..reply.len() {
                assert_eq!(split_reply(&mut &both.as_bytes()[..length]), None);
            }
        }
    }

    #[test]
    fn a_transaction_that_the_primary_has_only_queued_stays_unanswered() {
        let batch = Batch(vec![
            Item::Exec { queued: 1 },
            Item::Transaction { queued: 1 },
        ]);
        let replies = "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n+OK\r\n+QUEUED\r\n";
        let step = batch.answer(5, replies.into()).unwrap();
        assert_eq!((step.consumed, step.replies), (1, "*1\r\n:1\r\n".into()));
    }
}
