//! HTTP connection management.
//!
//! A connection is limited to one request and a few seconds. At the connection limit, the oldest
//! connection is closed so that a new one never waits. A health probe sends its request
//! immediately, so it is answered before idle or slow connections can evict it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{spawn_local, yield_now};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::HttpHandler;

/// The maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of concurrent connections: a quarter of the usual file descriptor limit.
const MAX_CONNECTIONS: usize = 256;

/// The number of connections accepted before yielding to the open ones.
const ACCEPT_BATCH: usize = 16;

/// The maximum size of a request line and its headers.
const MAX_HEAD_BYTES: usize = 128 * 1024;

pub(super) async fn serve(listener: TcpListener, handler: Rc<HttpHandler>) {
    let mut open = VecDeque::<AbortOnDropHandle<_>>::new();
    loop {
        for _ in 0..ACCEPT_BATCH {
            let accepted = listener.accept().await;
            open.retain(|connection| !connection.is_finished());
            if let Ok((stream, _)) = accepted {
                open.truncate(MAX_CONNECTIONS - 1);
                open.push_front(AbortOnDropHandle::new(spawn_local(timeout(
                    CONNECTION_TIMEOUT,
                    serve_connection(stream, Rc::clone(&handler)),
                ))));
            } else {
                // File descriptors have run out.
                open.truncate(open.len() / 2);
                sleep(Duration::from_millis(10)).await;
            }
        }
        yield_now().await;
    }
}

async fn serve_connection(stream: TcpStream, handler: Rc<HttpHandler>) {
    let service = service_fn(async |request| Ok::<_, Infallible>(handler.handle(&request).await));
    let mut http = http1::Builder::new();
    http.keep_alive(false).max_buf_size(MAX_HEAD_BYTES);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "an HTTP connection ended early");
    }
}
