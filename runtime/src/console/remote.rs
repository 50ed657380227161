//! An operator's questions to a node that runs elsewhere.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::Key;

use super::line::split;
use super::request::Request;
use crate::Names;
use crate::clients::{Caller, ClientError, Then};

/// The name of such a request. Its value is a line, and that of its reply the text which the node's console would
/// print.
pub(crate) const CONSOLE: &str = "console";

/// The name of a request for lines that subscriptions of this connection have brought. It is replied to when there are
/// any.
pub(crate) const MESSAGES: &str = "console.messages";

/// How long a reply is waited for: a pop may wait for an element as long as it likes.
const WITHIN: Duration = Duration::from_hours(24);

/// The console of a running node, over a link: the same lines and the same answers as on the standard input of
/// `headcount node`. When that node says goodbye, a console that has never subscribed goes on at another of its
/// addresses. Otherwise it ends with that node.
///
/// ```no_run
/// # async fn ask() -> Result<(), headcount::ClientError> {
/// let console = headcount::RemoteConsole::connect("headcount", None, "127.0.0.1:7946").await?;
/// print!("{}", console.ask("MEMBERS").await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct RemoteConsole {
    caller: Caller,
}

impl RemoteConsole {
    /// Connects to the first of these nodes that answers, in the cluster of this name, with its key where it has one.
    ///
    /// # Errors
    /// [`ClientError::NoNode`], which says what went wrong at each address.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn connect(cluster: &str, key: Option<Key>, nodes: impl Names) -> Result<Self, ClientError> {
        Ok(Self { caller: Caller::connect(cluster, key, nodes.names(), Then::FollowGoodbye).await? })
    }

    /// The node's answer to a line. What the node refuses is an answer too, which begins with `(error)`.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask(&self, line: impl AsRef<[u8]>) -> Result<String, ClientError> {
        if split(line.as_ref()).is_ok_and(|words| matches!(Request::parse(&words), Ok(Request::Subscribe(..)))) {
            self.caller.stay();
        }
        let text = self.caller.call(CONSOLE, Bytes::copy_from_slice(line.as_ref()), WITHIN).await?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Waits for messages of the topics that were subscribed to with [`ask`](Self::ask), and returns their lines.
    /// Dropping the future may lose some.
    ///
    /// # Errors
    /// [`ClientError::Ended`] with the node; [`ClientError::Refused`] where nothing is subscribed to.
    pub async fn messages(&self) -> Result<String, ClientError> {
        match self.caller.call(MESSAGES, Bytes::new(), WITHIN).await {
            Ok(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            Err(ClientError::Lost { node, reason }) => Err(ClientError::Ended { node, reason }),
            Err(error) => Err(error),
        }
    }

    /// Waits until the connection has ended, and says why.
    pub async fn ended(&self) -> ClientError {
        self.caller.ended().await
    }
}
