//! A TCP proxy in front of Redis, with which a test delays or drops replies.

use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};

use crate::server::{DEADLINE, Server};

/// What happens to the replies on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    Open,
    /// They are delayed.
    Held,
    /// The next one is dropped, and the connection is closed.
    Cut,
}

/// The gate to apply to the next connection that sends the given text.
type Rule = Arc<Mutex<Option<(&'static str, Gate)>>>;

/// Forwards all traffic to and from Redis, unless a rule applies.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    behind: Arc<AtomicU16>,
    rule: Rule,
    released: watch::Sender<bool>,
    cut: Arc<Notify>,
    /// The idle time after which a connection is closed.
    idle: watch::Sender<Duration>,
    taken: Arc<AtomicUsize>,
}

impl Proxy {
    pub(crate) async fn before(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, leads_to) = (listener.local_addr().unwrap().port(), Arc::new(AtomicU16::new(server.port)));
        let (rule, released, cut) = (Rule::default(), watch::Sender::new(false), Arc::new(Notify::new()));
        let behind = Arc::clone(&leads_to);
        let (idle, taken) = (watch::Sender::new(Duration::MAX), Arc::new(AtomicUsize::new(0)));
        let proxy = Self {
            port,
            behind,
            rule: Arc::clone(&rule),
            released: released.clone(),
            cut: Arc::clone(&cut),
            idle: idle.clone(),
            taken: Arc::clone(&taken),
        };
        tokio::spawn(async move {
            while let Ok((here, _)) = listener.accept().await {
                taken.fetch_add(1, Ordering::Relaxed);
                let Ok(there) = TcpStream::connect(("127.0.0.1", leads_to.load(Ordering::Relaxed))).await else {
                    continue;
                };
                let ((asked, reply), (answered, ask)) = (here.into_split(), there.into_split());
                let gate = watch::Sender::new(Gate::Open);
                let requests = requests(asked, ask, Arc::clone(&rule), gate.clone(), idle.subscribe());
                let answers = answers(answered, reply, gate, released.subscribe(), Arc::clone(&cut));
                tokio::spawn(async {
                    tokio::pin!(answers);
                    tokio::select! {
                        () = &mut answers => {}
                        is_idle = requests => if !is_idle { answers.await },
                    }
                });
            }
        });
        proxy
    }

    /// Sends new connections to `server`, as after a DNS change.
    pub(crate) fn lead_to(&self, server: &Server) {
        self.behind.store(server.port, Ordering::Relaxed);
    }

    /// Closes connections that send nothing for this long, as firewalls and Redis' `timeout` setting do.
    pub(crate) fn close_idle_after(&self, silence: Duration) {
        self.idle.send_replace(silence);
    }

    /// The number of connections accepted so far.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }

    /// The next request that contains `text` is executed, but its reply is dropped and the connection closed.
    pub(crate) fn cut_at(&self, text: &'static str) {
        *self.rule.lock().unwrap() = Some((text, Gate::Cut));
    }

    /// Waits until a connection has been cut.
    pub(crate) async fn was_cut(&self) {
        tokio::time::timeout(DEADLINE, self.cut.notified()).await.expect("the request comes");
    }

    /// Delays the replies on the next connection that sends `text`, until [`release`](Self::release).
    pub(crate) fn hold_at(&self, text: &'static str) {
        *self.rule.lock().unwrap() = Some((text, Gate::Held));
    }

    pub(crate) fn release(&self) {
        self.released.send_replace(true);
    }
}

/// Forwards requests until they end. Returns whether the connection must be closed because it is idle.
async fn requests(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    rule: Rule,
    gate: watch::Sender<Gate>,
    mut idle: watch::Receiver<Duration>,
) -> bool {
    let mut bytes = vec![0; 64 * 1024];
    loop {
        let silence = *idle.borrow_and_update();
        let length = tokio::select! {
            read = from.read(&mut bytes) => match read {
                Ok(length @ 1..) => length,
                Ok(0) | Err(_) => return false,
            },
            () = tokio::time::sleep(silence) => return true,
            Ok(()) = idle.changed() => continue,
        };
        let has = |text: &str| bytes[..length].windows(text.len()).any(|part| part == text.as_bytes());
        if let Some((_, becomes)) = rule.lock().unwrap().take_if(|(text, _)| has(text)) {
            gate.send_replace(becomes);
        }
        if to.write_all(&bytes[..length]).await.is_err() {
            return false;
        }
    }
}

async fn answers(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    gate: watch::Sender<Gate>,
    mut released: watch::Receiver<bool>,
    cut: Arc<Notify>,
) {
    let mut bytes = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        let now = *gate.borrow();
        match now {
            Gate::Open => {}
            Gate::Held => drop(released.wait_for(|released| *released).await),
            Gate::Cut => return cut.notify_one(),
        }
        if to.write_all(&bytes[..length]).await.is_err() {
            return;
        }
    }
}
