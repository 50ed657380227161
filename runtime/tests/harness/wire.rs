//! A client that shows replies as they are on the wire: `+OK`, `:1`, `"a"`, `$-1`, `*["a" :1]`.

use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A timeout that only a failing test reaches.
pub const DEADLINE: Duration = Duration::from_mins(2);

/// A reply in RESP2 or RESP3.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frame {
    /// A reply of one line, with its type character.
    Line(String),
    /// A bulk or verbatim string.
    Bulk(Vec<u8>),
    /// An array, set, map or push, with its type character.
    Aggregate(char, Vec<Frame>),
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => f.write_str(line),
            Self::Bulk(bytes) => write!(f, "\"{}\"", bytes.escape_ascii()),
            Self::Aggregate(kind, all) => {
                write!(
                    f,
                    "{kind}[{}]",
                    all.iter()
                        .map(Self::to_string)
                        .collect::<Vec<_>>()
                        .join(" ")
                )
            }
        }
    }
}

impl Frame {
    /// The items of an aggregate. Panics on any other reply.
    pub fn items(self) -> Vec<Self> {
        if let Self::Aggregate(_, items) = self {
            items
        } else {
            panic!("{self} is not an array")
        }
    }

    /// The text of a bulk string. Panics on any other reply.
    pub fn text(self) -> String {
        if let Self::Bulk(bytes) = self {
            String::from_utf8(bytes).unwrap()
        } else {
            panic!("{self} is not a string")
        }
    }
}

/// Encodes a command as an array of bulk strings.
pub fn encode_command(args: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let bulk = |arg: &[u8]| [format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"].concat();
    format!("*{}\r\n", args.len())
        .bytes()
        .chain(args.iter().flat_map(|arg| bulk(arg.as_ref())))
        .collect()
}

/// A blocking connection.
#[derive(Debug)]
pub struct Client<S = TcpStream>(pub BufReader<S>);

impl Client {
    /// Connects without TLS.
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.set_write_timeout(Some(DEADLINE)).unwrap();
        Self(BufReader::with_capacity(1024, stream))
    }
}

impl<S: Read + Write> Client<S> {
    /// Sends raw bytes.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.get_mut().write_all(bytes.as_ref()).unwrap();
        self
    }

    /// Sends a command whose arguments are separated by spaces.
    pub fn send_command(&mut self, line: &str) -> &mut Self {
        self.send(encode_command(&line.split(' ').collect::<Vec<_>>()))
    }

    /// Sends a command and returns its reply.
    pub fn call(&mut self, line: &str) -> String {
        self.send_command(line).read_reply()
    }

    /// The next reply as text; `closed` when the connection has ended.
    pub fn read_reply(&mut self) -> String {
        self.read_frame()
            .map_or_else(|| "closed".to_owned(), |frame| frame.to_string())
    }

    /// The next reply; `None` when the connection has ended.
    pub fn read_frame(&mut self) -> Option<Frame> {
        let mut line = Vec::new();
        if let Err(error) = self.0.read_until(b'\n', &mut line) {
            assert_ne!(
                error.kind(),
                std::io::ErrorKind::WouldBlock,
                "no reply came"
            );
        }
        let line = String::from_utf8_lossy(line.strip_suffix(b"\r\n")?).into_owned();
        Some(
            match (line.chars().next().unwrap(), line[1..].parse::<usize>()) {
                ('$' | '=', Ok(len)) => {
                    let mut bytes = vec![0; len + 2];
                    self.0.read_exact(&mut bytes).ok()?;
                    assert_eq!(bytes.split_off(len), b"\r\n");
                    Frame::Bulk(bytes)
                }
                (kind @ ('*' | '~' | '>' | '%'), Ok(len)) => {
                    let len = if kind == '%' { 2 * len } else { len };
                    Frame::Aggregate(
                        kind,
                        (0..len).map(|_| self.read_frame()).collect::<Option<_>>()?,
                    )
                }
                _ => Frame::Line(line),
            },
        )
    }
}
