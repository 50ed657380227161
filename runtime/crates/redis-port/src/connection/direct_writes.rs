//! Direct writes: a thread writes to other connections' sockets when it has served its own.
//!
//! At a steady rate, waking a thread costs more than the command. So a worker thread sends its
//! commands' frames to the links itself, and any thread writes its messages to idle subscribers. A
//! task does that after the thread's other ready tasks, which batches them as Redis does at the end
//! of an event loop iteration. It holds no state lock and never waits for a socket.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Weak;
use std::task::{Poll, Waker};

use crate::connection::clients::Client;
use crate::store::Store;

/// Beyond this many subscribers in one iteration, one wake-up of their thread is cheaper for this one.
const MAX_SUBSCRIBERS: usize = 8;

thread_local! {
    /// `None` on a thread without the task.
    static PENDING: RefCell<Option<Pending>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Pending {
    sends_frames: bool,
    has_frames: bool,
    subscribers: Vec<Weak<Client>>,
    task: Option<Waker>,
}

/// Ends this thread's direct writes on drop.
struct Registration;

/// Performs this thread's direct writes. A worker thread passes the store, whose frames it then sends.
pub(crate) async fn run(store: Option<Store>) {
    if PENDING.with_borrow(Option::is_some) {
        return;
    }
    PENDING.set(Some(Pending {
        sends_frames: store.is_some(),
        ..Pending::default()
    }));
    let _registration = Registration;
    let mut subscribers = Vec::new();
    poll_fn(|context| {
        let has_frames = PENDING.with_borrow_mut(|pending| {
            let pending = pending.as_mut().expect("the registration is alive");
            pending.task = Some(context.waker().clone());
            std::mem::swap(&mut pending.subscribers, &mut subscribers);
            std::mem::take(&mut pending.has_frames)
        });
        if let Some(store) = store.as_ref().filter(|_| has_frames) {
            store.send_unsent();
        }
        write_messages(&mut subscribers);
        Poll::<()>::Pending
    })
    .await;
}

/// Has this thread send the pending frames soon. Returns whether it will.
pub(crate) fn schedule_frames() -> bool {
    schedule(|pending| {
        pending.has_frames = pending.sends_frames;
        pending.has_frames
    })
}

/// Has this thread write a client's messages soon. Returns whether it will.
pub(crate) fn schedule_messages(client: &Weak<Client>) -> bool {
    schedule(|pending| {
        let has_room = pending.subscribers.len() < MAX_SUBSCRIBERS;
        pending.subscribers.extend(has_room.then(|| client.clone()));
        has_room
    })
}

fn schedule(add: impl FnOnce(&mut Pending) -> bool) -> bool {
    // An application may publish from a destructor, while its thread exits.
    let scheduled = PENDING.try_with(|pending| {
        let Some(pending) = &mut *pending.borrow_mut() else {
            return false;
        };
        let is_added = add(pending);
        if let Some(task) = pending.task.take_if(|_| is_added) {
            task.wake();
        }
        is_added
    });
    scheduled == Ok(true)
}

fn write_messages(subscribers: &mut Vec<Weak<Client>>) {
    for client in subscribers.drain(..).filter_map(|it| it.upgrade()) {
        client.write_directly();
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        write_messages(&mut PENDING.take().unwrap_or_default().subscribers);
    }
}
