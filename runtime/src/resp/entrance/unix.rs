//! What only Unix has: sockets in the file system, and a limit of open files.

#[cfg(not(unix))]
pub(super) use self::elsewhere::{Accepted, UnixSocket, make_room, open};
#[cfg(unix)]
pub(super) use self::here::{Accepted, UnixSocket, make_room, open};

#[cfg(unix)]
mod here {
    use std::io::{self, ErrorKind};
    use std::os::unix::fs::FileTypeExt as _;
    pub(crate) use std::os::unix::net::UnixStream as Accepted;
    use std::path::{Path, PathBuf};

    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use tokio::net::{UnixListener, UnixStream};

    use crate::resp::connection::Stream;

    /// Files that stay free for links, HTTP and the program around the node, where the limit is twice that.
    const SPARE_FILES: u64 = 1024;

    /// A listening socket, which takes its file along when it is dropped.
    pub(crate) struct UnixSocket {
        listener: UnixListener,
        path: PathBuf,
    }

    impl UnixSocket {
        /// Replaces a socket that a dead process has left, and no other file.
        pub(crate) fn bind(path: &Path) -> io::Result<Self> {
            let is_socket = path.symlink_metadata().is_ok_and(|about| about.file_type().is_socket());
            if is_socket && Accepted::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                std::fs::remove_file(path)?;
            }
            Ok(Self { listener: UnixListener::bind(path)?, path: path.to_owned() })
        }

        pub(crate) async fn accept(&self) -> io::Result<Accepted> {
            self.listener.accept().await?.0.into_std()
        }
    }

    impl Drop for UnixSocket {
        fn drop(&mut self) {
            // A file that stays is replaced at the next start.
            let _ = std::fs::remove_file(&self.path);
        }
    }

    pub(crate) fn open(stream: Accepted) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(UnixStream::from_std(stream)?))
    }

    /// Raises the limit of open files as far as so many clients need, as Redis does. Returns how many have room.
    pub(crate) fn make_room(clients: usize) -> usize {
        let (Rlimit { current, maximum }, wanted) = (getrlimit(Resource::Nofile), clients as u64 + SPARE_FILES);
        let Some(current) = current.filter(|current| *current < wanted) else { return clients };
        let raised = maximum.map_or(wanted, |maximum| maximum.min(wanted));
        let files = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }).map_or(current, |()| raised);
        clients.min((files - SPARE_FILES.min(files / 2)) as usize)
    }
}

#[cfg(not(unix))]
mod elsewhere {
    use std::io::{self, ErrorKind};
    pub(crate) use std::net::TcpStream as Accepted;
    use std::path::Path;

    use crate::resp::connection::Stream;

    pub(crate) enum UnixSocket {}

    impl UnixSocket {
        pub(crate) fn bind(_: &Path) -> io::Result<Self> {
            Err(io::Error::new(ErrorKind::Unsupported, "this system has no Unix sockets"))
        }

        pub(crate) async fn accept(&self) -> io::Result<Accepted> {
            match *self {}
        }
    }

    pub(crate) fn open(_: Accepted) -> io::Result<Box<dyn Stream>> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn make_room(clients: usize) -> usize {
        clients
    }
}
