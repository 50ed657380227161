//! A TCP proxy in front of Redis, with which a test delays or drops requests and replies.

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use headcount::backend::redis::RedisBuilder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};

use crate::redis_server::{DEADLINE, Server, builder};

/// What happens to the replies on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    Open,
    /// They are delayed.
    Held,
    /// The next one is dropped, and the connection is closed.
    Cut,
    /// The connection is closed, and the request itself is delayed.
    Abandoned,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stall {
    Begun,
    /// The connections continue.
    Resumed,
    /// They are closed for their nodes, but their requests arrive later.
    Cut,
}

/// The gate to apply to the next connection that sends the given text.
type Rule = Arc<Mutex<Option<(&'static str, Gate)>>>;

/// Forwards all traffic to and from Redis, unless a rule applies.
pub(crate) struct Proxy {
    denies_oom: Arc<AtomicBool>,
    pub(crate) port: u16,
    upstream_port: Arc<AtomicU16>,
    rule: Rule,
    released: watch::Sender<bool>,
    cut: Arc<Notify>,
    /// The idle time after which a connection is closed.
    idle: watch::Sender<Duration>,
    accepted: Arc<AtomicUsize>,
    refuses_next: Arc<AtomicBool>,
    is_down: watch::Sender<bool>,
    stall: watch::Sender<Stall>,
}

/// What decides how a connection's requests are forwarded.
struct RequestControls {
    rule: Rule,
    idle: watch::Receiver<Duration>,
    released: watch::Receiver<bool>,
    stall: watch::Receiver<Stall>,
    denies_oom: Arc<AtomicBool>,
}

/// How long after a stall the requests of a closed connection arrive. Most of their sessions have ended by then.
const LATE_DELIVERY: Duration = Duration::from_secs(12);

impl Proxy {
    pub(crate) async fn start(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, target_port) = (
            listener.local_addr().unwrap().port(),
            Arc::new(AtomicU16::new(server.port)),
        );
        let (rule, released, cut) = (
            Rule::default(),
            watch::Sender::new(false),
            Arc::new(Notify::new()),
        );
        let upstream_port = Arc::clone(&target_port);
        let (idle, accepted) = (
            watch::Sender::new(Duration::MAX),
            Arc::new(AtomicUsize::new(0)),
        );
        let refuses_next = Arc::new(AtomicBool::new(false));
        let (is_down, stall) = (
            watch::Sender::new(false),
            watch::Sender::new(Stall::Resumed),
        );
        let denies_oom = Arc::new(AtomicBool::new(false));
        let proxy = Self {
            denies_oom: Arc::clone(&denies_oom),
            is_down: is_down.clone(),
            stall: stall.clone(),
            port,
            upstream_port,
            rule: Arc::clone(&rule),
            released: released.clone(),
            cut: Arc::clone(&cut),
            idle: idle.clone(),
            accepted: Arc::clone(&accepted),
            refuses_next: Arc::clone(&refuses_next),
        };
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                accepted.fetch_add(1, Ordering::Relaxed);
                // It may be up again, for another server, by the time that this one has answered.
                if refuses_next.swap(false, Ordering::Relaxed)
                    || *is_down.borrow()
                    || *stall.borrow() == Stall::Begun
                {
                    continue;
                }
                let Ok(upstream) =
                    TcpStream::connect(("127.0.0.1", target_port.load(Ordering::Relaxed))).await
                else {
                    continue;
                };
                let ((client_read, client_write), (upstream_read, upstream_write)) =
                    (client.into_split(), upstream.into_split());
                let gate = watch::Sender::new(Gate::Open);
                let controls = RequestControls {
                    rule: Arc::clone(&rule),
                    idle: idle.subscribe(),
                    released: released.subscribe(),
                    stall: stall.subscribe(),
                    denies_oom: Arc::clone(&denies_oom),
                };
                let requests =
                    forward_requests(client_read, upstream_write, gate.clone(), controls);
                let replies = forward_replies(
                    upstream_read,
                    client_write,
                    gate,
                    released.subscribe(),
                    Arc::clone(&cut),
                );
                let mut is_down = is_down.subscribe();
                tokio::spawn(async move {
                    tokio::pin!(replies);
                    tokio::select! {
                        biased;
                        true = async { is_down.wait_for(|it| *it).await.is_ok() } => {}
                        () = &mut replies => {}
                        must_close = requests => if !must_close { replies.await },
                    }
                });
            }
        });
        proxy
    }

    /// Options for a node that connects through it.
    pub(crate) fn options(&self) -> RedisBuilder {
        builder().host("127.0.0.1", self.port)
    }

    /// Sends new connections to `server`, as after a DNS change.
    pub(crate) fn redirect_to(&self, server: &Server) {
        self.upstream_port.store(server.port, Ordering::Relaxed);
    }

    /// Closes connections that send nothing for this long, as firewalls and Redis' `timeout`
    /// setting do.
    pub(crate) fn close_idle_after(&self, idle_timeout: Duration) {
        self.idle.send_replace(idle_timeout);
    }

    /// While it is down, it closes every connection.
    pub(crate) fn set_down(&self, is_down: bool) {
        self.is_down.send_replace(is_down);
    }

    /// During a stall, it delays all requests and refuses new connections. Redis sees no connection close, as
    /// with a lost host.
    pub(crate) fn set_stall(&self, stall: Stall) {
        self.stall.send_replace(stall);
    }

    /// Makes a full Redis refuse `SUBSCRIBE`, as only some releases do, by sending `DECR` instead.
    pub(crate) fn set_subscribe_needs_memory(&self, needs_memory: bool) {
        self.denies_oom.store(needs_memory, Ordering::Relaxed);
    }

    /// The number of connections accepted so far.
    pub(crate) fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Closes the next connection as soon as it is accepted.
    pub(crate) fn refuse_next(&self) {
        self.refuses_next.store(true, Ordering::Relaxed);
    }

    /// The next request that contains `text` is executed, but its reply is dropped and the
    /// connection closed.
    pub(crate) fn cut_at(&self, text: &'static str) {
        *self.rule.lock().unwrap() = Some((text, Gate::Cut));
    }

    /// The next request that contains `text` closes the client's connection, and reaches Redis only
    /// after [`release`](Self::release). Its reply counts as a cut.
    pub(crate) fn abandon_at(&self, text: &'static str) {
        *self.rule.lock().unwrap() = Some((text, Gate::Abandoned));
    }

    /// Waits until a connection has been cut.
    pub(crate) async fn wait_for_cut(&self) {
        tokio::time::timeout(DEADLINE, self.cut.notified())
            .await
            .expect("the request comes");
    }

    /// Delays the replies on the next connection that sends `text`, until
    /// [`release`](Self::release).
    pub(crate) fn hold_at(&self, text: &'static str) {
        *self.rule.lock().unwrap() = Some((text, Gate::Held));
    }

    pub(crate) fn release(&self) {
        self.released.send_replace(true);
    }
}

/// Forwards requests until they end. Returns whether the connection must be closed at once.
async fn forward_requests(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    gate: watch::Sender<Gate>,
    controls: RequestControls,
) -> bool {
    let RequestControls {
        rule,
        mut idle,
        mut released,
        mut stall,
        denies_oom,
    } = controls;
    let mut bytes = vec![0; 64 * 1024];
    loop {
        if *stall.borrow_and_update() == Stall::Begun {
            let mut held = Vec::new();
            let has_closed = tokio::select! {
                _ = from.read_to_end(&mut held) => true,
                _ = stall.wait_for(|it| *it != Stall::Begun) => false,
            };
            if has_closed || *stall.borrow() == Stall::Cut {
                tokio::spawn(deliver_late(to, held, stall));
                return true;
            }
            if to.write_all(&held).await.is_err() {
                return false;
            }
        }
        let idle_timeout = *idle.borrow_and_update();
        let length = tokio::select! {
            read = from.read(&mut bytes) => match read {
                Ok(length @ 1..) => length,
                Ok(0) | Err(_) => return false,
            },
            () = tokio::time::sleep(idle_timeout) => return true,
            Ok(()) = idle.changed() => continue,
            Ok(()) = stall.changed() => continue,
        };
        let has = |text: &str| {
            bytes[..length]
                .windows(text.len())
                .any(|part| part == text.as_bytes())
        };
        if let Some((_, next_gate)) = rule.lock().unwrap().take_if(|(text, _)| has(text)) {
            gate.send_replace(next_gate);
        }
        if *gate.borrow() == Gate::Abandoned {
            drop(released.wait_for(|released| *released).await);
        }
        let mut request = bytes[..length].to_vec();
        if has("SUBSCRIBE") && denies_oom.load(Ordering::Relaxed) {
            let text = String::from_utf8(request).unwrap();
            request = text.replace("$9\r\nSUBSCRIBE", "$4\r\nDECR").into();
        }
        if to.write_all(&request).await.is_err() {
            return false;
        }
    }
}

async fn deliver_late(mut to: OwnedWriteHalf, held: Vec<u8>, mut stall: watch::Receiver<Stall>) {
    drop(stall.wait_for(|it| *it != Stall::Begun).await);
    tokio::time::sleep(LATE_DELIVERY).await;
    drop(to.write_all(&held).await);
    // A close with unread replies would discard the requests.
    tokio::time::sleep(LATE_DELIVERY / 10).await;
}

async fn forward_replies(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    gate: watch::Sender<Gate>,
    mut released: watch::Receiver<bool>,
    cut: Arc<Notify>,
) {
    let mut bytes = vec![0; 64 * 1024];
    let mut changes = gate.subscribe();
    loop {
        let read = tokio::select! {
            read = from.read(&mut bytes) => read,
            Ok(()) = changes.changed() => {
                if *gate.borrow() == Gate::Abandoned {
                    drop(to.shutdown().await);
                }
                continue;
            }
        };
        let Ok(length @ 1..) = read else { return };
        let now = *gate.borrow();
        match now {
            Gate::Open => {}
            Gate::Held => drop(released.wait_for(|released| *released).await),
            Gate::Cut | Gate::Abandoned => return cut.notify_one(),
        }
        if to.write_all(&bytes[..length]).await.is_err() {
            return;
        }
    }
}
