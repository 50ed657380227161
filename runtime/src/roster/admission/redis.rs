//! Admission on Redis, where one script decides a batch of requests.

use std::sync::Arc;

use headcount_redis::{RedisPresence, SeatRequest};
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use super::queue::{Decision, Queue, Queues, Request, Waiter};

/// A script blocks Redis, for a few milliseconds with this many requests.
const REQUESTS_PER_SCRIPT: usize = 128;

/// A script takes no further request once its keys and metadata have this size.
const BYTES_PER_SCRIPT: usize = 256 * 1024;

pub(crate) struct RedisAdmission {
    presence: RedisPresence,
    queues: Queues,
}

impl RedisAdmission {
    pub(crate) fn new(presence: RedisPresence) -> Self {
        Self {
            presence,
            queues: Queues::default(),
        }
    }

    pub(super) async fn admit(self: &Arc<Self>, roster: &str, request: Request) -> Decision {
        let runtime = self.presence.runtime();
        let start_task = |queue| drop(runtime.spawn(Arc::clone(self).serve(queue)));
        self.queues.wait(roster, request, start_task).await
    }

    async fn serve(self: Arc<Self>, mut queue: Queue) {
        let mut replied_at = Instant::now();
        while !queue.close_if_empty() {
            consume_budget().await;
            let (waiters, requests) = self.next_batch(&queue);
            if waiters.is_empty() {
                continue;
            }
            match self.presence.try_track_all(&queue.roster, requests).await {
                Ok(seats) => {
                    replied_at = Instant::now();
                    for (waiter, seat) in waiters.into_iter().zip(seats) {
                        waiter.answer(Ok(seat));
                    }
                }
                Err(error) => {
                    for waiter in waiters {
                        waiter.answer(Err(error.clone()));
                    }
                    // In an outage, each batch would otherwise wait for a timeout of its own.
                    let cutoff = Instant::now().checked_sub(self.presence.command_timeout());
                    if let Some(cutoff) = cutoff.filter(|it| replied_at <= *it) {
                        queue.fail_until(cutoff, &error);
                    }
                }
            }
        }
    }

    /// Takes the oldest requests. An invalid one fails alone.
    fn next_batch(&self, queue: &Queue) -> (Vec<Waiter>, Vec<SeatRequest>) {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for _ in 0..REQUESTS_PER_SCRIPT {
            let Some(waiter) = queue.pop_if(|_| bytes < BYTES_PER_SCRIPT) else {
                break;
            };
            let Request {
                key,
                meta,
                limit,
                login,
            } = &waiter.request;
            bytes += key.len() + meta.len();
            let (roster, key) = (queue.roster.as_bytes(), key.as_bytes());
            match SeatRequest::new(&self.presence, roster, key, meta, *limit, *login) {
                Ok(request) => batch.push((waiter, request)),
                Err(error) => waiter.answer(Err(error)),
            }
        }
        batch.into_iter().unzip()
    }
}
