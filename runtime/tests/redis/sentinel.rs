//! Sentinels that are stale, reset, slow or lost. They are mocks, so that a test decides what each
//! one knows; `failover.rs` uses real ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use headcount::backend::redis::RedisBuilder;
use headcount::{Presence as _, RedisPresence};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::clock::fast_forward_until;
use crate::ports::free_port;
use crate::redis_server::{DEADLINE, Server, builder, until};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Reply {
    Primary { epoch: u64, port: u16 },
    Error,
    Withheld,
}

#[derive(Clone)]
pub(crate) struct MockSentinel {
    pub(crate) address: String,
    reply: watch::Sender<Reply>,
    queries: Arc<AtomicUsize>,
}

impl MockSentinel {
    pub(crate) async fn start(epoch: u64, port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sentinel = Self {
            address: listener.local_addr().unwrap().to_string(),
            reply: watch::Sender::new(Reply::Primary { epoch, port }),
            queries: Arc::default(),
        };
        let serving = sentinel.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        sentinel
    }

    async fn serve(self, stream: TcpStream) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        let mut lines = BufReader::new(stream).lines();
        let mut reply = Reply::Error;
        loop {
            let header = lines.next_line().await.ok()??;
            let mut command = Vec::new();
            for _ in 0..2 * header.strip_prefix('*')?.parse::<usize>().ok()? {
                command.push(lines.next_line().await.ok()??);
            }
            let subcommand = command.get(3)?.as_str();
            if subcommand == "MASTER" {
                self.queries.fetch_add(1, SeqCst);
                let mut replies = self.reply.subscribe();
                reply = *replies.wait_for(|it| *it != Reply::Withheld).await.ok()?;
            }
            let text = match (subcommand, reply) {
                ("MASTER", Reply::Primary { epoch, .. }) => {
                    format!("*2\r\n+config-epoch\r\n+{epoch}\r\n")
                }
                ("GET-MASTER-ADDR-BY-NAME", Reply::Primary { port, .. }) => {
                    format!("*2\r\n+127.0.0.1\r\n+{port}\r\n")
                }
                _ => "-ERR No such master with that name\r\n".to_owned(),
            };
            lines.get_mut().write_all(text.as_bytes()).await.ok()?;
        }
    }

    fn names(&self, epoch: u64, primary: &Server) {
        let port = primary.port;
        self.reply.send_replace(Reply::Primary { epoch, port });
    }

    async fn wait_for_queries(&self, count: usize) {
        let total = self.queries.load(SeqCst) + count;
        until("the node asks the Sentinel", || async {
            self.queries.load(SeqCst) >= total
        })
        .await;
    }
}

async fn three_sentinels(epoch: u64, primary: &Server) -> Vec<MockSentinel> {
    futures::future::join_all((0..3).map(|_| MockSentinel::start(epoch, primary.port))).await
}

fn through(sentinels: &[MockSentinel]) -> RedisBuilder {
    builder().sentinel("game", sentinels.iter().map(|it| &it.address))
}

/// Starts a server whose key `server` has this name.
async fn named_server(name: &str) -> Server {
    let server = Server::start().await;
    server.other(&["SET", "server", name]).await;
    server
}

async fn until_on(node: &RedisPresence, name: &'static str) {
    until(name, || async {
        node.get("server").await == Ok(Some(name.into()))
    })
    .await;
}

async fn until_refused(node: &RedisPresence, reason: &str) {
    fast_forward_until(reason, || async {
        let read = node.get("server").await;
        read.is_err_and(|error| error.to_string().contains(reason))
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_does_not_return_to_the_old_primary_on_a_stale_answer() {
    let (old, mut new) = (named_server("old").await, named_server("new").await);
    let sentinels = three_sentinels(0, &old).await;
    let node = through(&sentinels).connect().await.unwrap();
    sentinels[1].names(1, &new);
    until_on(&node, "new").await;

    sentinels[1].reply.send_replace(Reply::Error);
    sentinels[0].wait_for_queries(2).await;
    until_on(&node, "new").await;

    new.kill();
    until_refused(&node, "restart this node").await;

    // The Sentinel that knew of the failover has been reset.
    sentinels[1].names(0, &old);
    until_on(&node, "old").await;
}

/// A load balancer can send each connection to another Sentinel.
#[macro_harness::needs_redis]
#[tokio::test]
async fn one_sentinel_address_leads_back_only_if_the_primary_confirms_it() {
    let (old, mut new) = (named_server("old").await, named_server("new").await);
    let sentinels = [MockSentinel::start(0, old.port).await];
    let node = through(&sentinels).connect().await.unwrap();
    sentinels[0].names(1, &new);
    until_on(&node, "new").await;

    sentinels[0].names(0, &old);
    new.kill();
    until_refused(&node, "restart this node").await;

    let old_port = old.port.to_string();
    let _replica =
        Server::start_without_waiting(new.port, &["--replicaof", "127.0.0.1", &old_port]);
    until("the node writes to the old primary", || async {
        node.set("probe", 1).await.is_ok()
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_follows_sentinels_that_were_reset_or_replaced() {
    let (first, mut second) = (named_server("first").await, named_server("second").await);
    let third = named_server("third").await;
    let sentinels = [MockSentinel::start(5, first.port).await];
    let node = through(&sentinels).connect().await.unwrap();
    sentinels[0].names(0, &first);
    sentinels[0].wait_for_queries(1).await;
    sentinels[0].names(1, &second);
    until_on(&node, "second").await;

    sentinels[0].names(0, &third);
    second.kill();
    until_on(&node, "third").await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_leaves_the_old_primary_even_if_it_cannot_reach_the_new_one() {
    let old = named_server("old").await;
    let sentinels = [MockSentinel::start(0, old.port).await];
    let node = through(&sentinels).connect().await.unwrap();
    old.other(&["RPUSH", "jobs", "one", "two"]).await;
    until("a pop leaves an idle connection", || async {
        node.blpop("jobs", DEADLINE).await.is_ok()
    })
    .await;
    let port = free_port();
    (sentinels[0].reply).send_replace(Reply::Primary { epoch: 1, port });
    until_refused(&node, "the command was not sent").await;
    node.blpop("jobs", DEADLINE).await.unwrap_err();
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_starting_node_waits_for_a_majority_of_the_sentinels() {
    let (old, new) = (named_server("old").await, named_server("new").await);
    let sentinels = three_sentinels(0, &old).await;
    for sentinel in &sentinels[1..] {
        sentinel.reply.send_replace(Reply::Withheld);
    }
    let mut connecting = Box::pin(through(&sentinels).connect());
    let early = tokio::time::timeout(Duration::from_millis(500), &mut connecting).await;
    assert!(early.is_err(), "it has trusted the stale minority");
    sentinels[1].names(1, &new);
    let node = connecting.await.unwrap();
    assert_eq!(node.get("server").await, Ok(Some("new".into())));
}

#[tokio::test]
async fn with_tls_a_sentinel_never_gets_its_password_in_clear_text() {
    for scheme in ["", "redis://", "valkey://", "rediss://"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("{scheme}:sesame@{}", listener.local_addr().unwrap());
        let options = builder().tls(true);
        let (connected, first_byte) =
            tokio::join!(options.sentinel("game", [address]).connect(), async {
                listener.accept().await.unwrap().0.read_u8().await.unwrap()
            });
        assert_eq!(first_byte, 0x16, "{scheme} begins with a TLS handshake");
        let error = connected.unwrap_err().to_string();
        assert!(
            error.contains("?tls=false") && !error.contains("sesame"),
            "{error}"
        );
    }
}

#[cfg(feature = "cli")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_loss_of_all_sentinels_is_logged_once_with_its_cause() {
    let mut primary = Server::start().await;
    let sentinel = MockSentinel::start(0, primary.port).await;
    let node = crate::cli::Cli::start(
        &["node", "--no-console", "--backend", "redis"],
        &[("HEADCOUNT_REDIS_SENTINELS", &sentinel.address)],
    );
    sentinel.wait_for_queries(3).await;
    sentinel.reply.send_replace(Reply::Error);
    node.logs("cannot follow a failover").await;
    primary.kill();
    let log = node.logs("keeps trying to reconnect").await;
    for source in ["connections::sentinel:", "keeps trying to reconnect"] {
        let lines: Vec<_> = log.lines().filter(|it| it.contains(source)).collect();
        assert!(
            lines.len() == 1 && lines[0].contains("No such master"),
            "{log}"
        );
    }
}
