//! The byte stream of a client connection: TCP, TLS or a Unix socket.

use std::sync::Weak;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Whether the client has closed its side. Asks the operating system, because the runtime knows
    /// only what it saw when it last polled.
    fn is_closed_by_peer(&self) -> bool;
}

/// A reference to the stream that a connection reads and writes.
pub(crate) type WeakStream = Weak<Mutex<Box<dyn Stream>>>;

impl Stream for TcpStream {
    fn is_closed_by_peer(&self) -> bool {
        is_closed_by_peer(&SockRef::from(self))
    }
}

impl Stream for tokio_rustls::server::TlsStream<TcpStream> {
    fn is_closed_by_peer(&self) -> bool {
        self.get_ref().0.is_closed_by_peer()
    }
}

#[cfg(unix)]
impl Stream for tokio::net::UnixStream {
    fn is_closed_by_peer(&self) -> bool {
        is_closed_by_peer(&SockRef::from(self))
    }
}

impl Stream for tokio::io::DuplexStream {
    fn is_closed_by_peer(&self) -> bool {
        false
    }
}

/// `poll` reports the end of the input even while there are unread bytes before it. Linux has a flag
/// for that. macOS and Windows report a hang-up to a reader; see `EV_EOF` in `kqueue(2)`, on which
/// macOS builds `poll`, and `POLLHUP` in the documentation of `WSAPoll`.
fn is_closed_by_peer(socket: &Socket) -> bool {
    #[cfg(target_os = "linux")]
    let (interest, closed) = (PollFlags::RDHUP, PollFlags::RDHUP | PollFlags::HUP);
    #[cfg(not(target_os = "linux"))]
    let (interest, closed) = (PollFlags::IN, PollFlags::HUP);

    let mut sockets = [PollFd::new(socket, interest)];
    poll(&mut sockets, Some(&Timespec::default())).is_ok()
        && sockets[0].revents().intersects(closed | PollFlags::ERR)
}
