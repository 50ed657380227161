//! Chat with history: a reader who keeps changing servers gets each message once, or a gap.

use std::collections::BTreeSet;

use headcount::actors::ActorError;
use headcount::pubsub::History;
use headcount::{Bytes, HistoryEvent, MessageId, Node};
use headcount_simulations::{Client, World};
use tokio::time::{Instant, timeout_at};

use super::connection::{call, call_on, repeat, servers};
use super::ledger::{count, ledger, promises};
use crate::inspect::secs;

#[derive(Default)]
pub(super) struct Transcript {
    confirmed: Vec<(MessageId, Bytes)>,
    received: Vec<(MessageId, Bytes)>,
    /// For each gap, how many messages had been received.
    gaps: Vec<usize>,
}

fn history(node: &Node) -> History {
    node.presence().history("chat").max_len(30)
}

pub(super) async fn play(client: &Client) {
    let writer = || {
        repeat(client, "chat messages", 500..2500, async || {
            call(client, write).await
        })
    };
    let reader = repeat(client, "chat readers", 0..1000, async || {
        call(client, read).await
    });
    tokio::join!(writer(), writer(), reader);
}

async fn write(node: Node) -> Result<(), ActorError> {
    let text = rand::random::<u64>().to_string();
    let id = history(&node).publish(&text).await?;
    tracing::info!("chat: published {id}");
    ledger(|it| it.chat.confirmed.push((id, text.into())));
    Ok(())
}

async fn read(node: Node) -> Result<(), ActorError> {
    let last = ledger(|it| it.chat.received.last().map(|(id, _)| *id));
    let mut events = history(&node).subscribe(last).await?;
    let deadline = Instant::now() + secs(3);
    while let Ok(Some(event)) = timeout_at(deadline, events.recv()).await {
        if let HistoryEvent::Message(message) = event {
            tracing::info!("chat: received {}", message.id);
            ledger(|it| it.chat.received.push((message.id, message.payload)));
        } else {
            tracing::info!("chat: a gap");
            assert!(
                !promises().calls_succeed,
                "a graceful operation has caused a gap"
            );
            count("chat gaps");
            ledger(|it| it.chat.gaps.push(it.chat.received.len()));
        }
    }
    Ok(())
}

pub(super) fn check(world: &mut World) {
    if ledger(|it| it.chat.received.last() != it.chat.confirmed.iter().max()) {
        call_on(world, &servers(world)[0], read);
    }
    let Transcript {
        confirmed,
        received,
        gaps,
    } = ledger(|it| std::mem::take(&mut it.chat));
    let mut texts = BTreeSet::new();
    for (id, text) in &received {
        // A call that was retried across a partition may appear twice.
        assert!(
            texts.insert(text) || !promises().no_split_brain,
            "{id} has arrived twice"
        );
    }
    for (id, _) in confirmed.iter().filter(|(_, text)| !texts.contains(text)) {
        let position = received.iter().take_while(|(other, _)| other < id).count();
        // A message of another side is known to be missing only after the heal.
        let is_reported =
            |gap: &usize| *gap == position || *gap > position && !promises().no_split_brain;
        assert!(
            gaps.iter().any(is_reported),
            "{id} is missing without a gap"
        );
    }
}
