//! Unix domain sockets, on the systems that have them.

#[cfg(unix)]
pub(super) use self::supported::{Accepted, UnixSocket, into_stream};
#[cfg(not(unix))]
pub(super) use self::unsupported::{Accepted, UnixSocket, into_stream};

#[cfg(unix)]
mod supported {
    use std::io::{self, ErrorKind};
    use std::os::unix::fs::FileTypeExt as _;
    pub(crate) use std::os::unix::net::UnixStream as Accepted;
    use std::path::{Path, PathBuf};

    use tokio::net::{UnixListener, UnixStream};

    use crate::protocol::stream::Stream;

    /// A listening socket that removes its file on drop.
    pub(crate) struct UnixSocket {
        listener: UnixListener,
        path: PathBuf,
    }

    impl UnixSocket {
        /// Binds the socket. Replaces a stale socket left by a dead process, but never any other
        /// file.
        pub(crate) fn bind(path: &Path) -> io::Result<Self> {
            let is_socket = path
                .symlink_metadata()
                .is_ok_and(|metadata| metadata.file_type().is_socket());
            if is_socket
                && Accepted::connect(path)
                    .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
            {
                std::fs::remove_file(path)?;
            }
            Ok(Self {
                listener: UnixListener::bind(path)?,
                path: path.to_owned(),
            })
        }

        pub(crate) async fn accept(&self) -> io::Result<Accepted> {
            self.listener.accept().await?.0.into_std()
        }
    }

    impl Drop for UnixSocket {
        fn drop(&mut self) {
            // If removal fails, the file is replaced at the next start.
            let _ = std::fs::remove_file(&self.path);
        }
    }

    pub(crate) fn into_stream(stream: Accepted) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(UnixStream::from_std(stream)?))
    }
}

#[cfg(not(unix))]
mod unsupported {
    use std::io::{self, ErrorKind};
    pub(crate) use std::net::TcpStream as Accepted;
    use std::path::Path;

    use crate::protocol::stream::Stream;

    pub(crate) enum UnixSocket {}

    impl UnixSocket {
        pub(crate) fn bind(_: &Path) -> io::Result<Self> {
            Err(io::Error::new(
                ErrorKind::Unsupported,
                "this system has no Unix sockets",
            ))
        }

        #[allow(clippy::unused_async)] // the same signature as on Unix
        pub(crate) async fn accept(&self) -> io::Result<Accepted> {
            match *self {}
        }
    }

    pub(crate) fn into_stream(_: Accepted) -> io::Result<Box<dyn Stream>> {
        Err(ErrorKind::Unsupported.into())
    }
}
