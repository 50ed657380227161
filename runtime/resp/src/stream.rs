//! The byte stream of a client connection: TCP, TLS or a Unix socket.

use std::cell::RefCell;
use std::rc::Weak;

use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {
    /// Whether the client has closed its side. Asks the operating system, because the runtime knows
    /// only what it saw when it last polled.
    fn is_closed_by_peer(&self) -> bool;
}

/// A session's reference to the stream that its connection reads and writes.
pub(super) type WeakStream = Weak<RefCell<Box<dyn Stream>>>;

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

/// Linux reports the end of the input even while there are unread bytes before it.
#[cfg(target_os = "linux")]
fn is_closed_by_peer(socket: &Socket) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let mut sockets = [PollFd::new(socket, PollFlags::RDHUP)];
    poll(&mut sockets, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// Other systems report it once all bytes before it have been read.
#[cfg(not(target_os = "linux"))]
fn is_closed_by_peer(socket: &Socket) -> bool {
    match socket.peek(&mut [std::mem::MaybeUninit::uninit()]) {
        Ok(bytes) => bytes == 0,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}
