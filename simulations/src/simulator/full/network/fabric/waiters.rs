//! The tasks that wait for a socket.

use std::task::Waker;

/// Who is woken when a socket changes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Waiter<'a> {
    /// The task that has the socket to itself. It replaces the previous one.
    Exclusive(&'a Waker),
    /// One of the tasks that share a reference to the socket.
    Shared(&'a Waker),
    /// Nobody, because the call does not wait.
    None,
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    exclusive: Option<Waker>,
    shared: Vec<Waker>,
}

impl Waiters {
    pub(super) fn add(&mut self, waiter: Waiter<'_>) {
        match waiter {
            Waiter::Exclusive(waker) => self.exclusive = Some(waker.clone()),
            Waiter::Shared(waker) if !self.shared.iter().any(|it| it.will_wake(waker)) => {
                self.shared.push(waker.clone());
            }
            Waiter::Shared(_) | Waiter::None => {}
        }
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = Waker> {
        self.exclusive
            .take()
            .into_iter()
            .chain(self.shared.drain(..))
    }
}
