//! The client side of a remote console.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::ClusterKey;

use super::request::ConsoleRequest;
use super::tokenizer::split;
use crate::doctor::Diagnosis;
use crate::rooms::Names;
use headcount_rpc::client::{ClientError, FailoverPolicy, RpcClient};

/// The name of the console request. Its payload is a command line, and its reply is the text that
/// the node's console would print.
pub(crate) const CONSOLE_REQUEST: &str = "console";

/// The name of the long-poll request for this connection's subscription messages. The node replies
/// once there are any.
pub(crate) const MESSAGES_REQUEST: &str = "console.messages";

/// The name of the request for a [`Diagnosis`], which is returned as JSON.
pub(crate) const DOCTOR_REQUEST: &str = "doctor";
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(15);

/// The reply timeout. It is long because a blocking pop may wait indefinitely.
const REPLY_TIMEOUT: Duration = Duration::from_hours(24);

/// A connection to the console of a running node. Commands and replies are the same as on the
/// standard input of `headcount node`. If that node leaves gracefully, a console that has never
/// subscribed fails over to another of its addresses. Otherwise the console closes when the node
/// stops.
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
    client: RpcClient,
}

impl RemoteConsole {
    /// Connects to the first of `nodes` that responds. `cluster` is the cluster name, and `key` is
    /// the cluster key if the cluster has one.
    ///
    /// # Errors
    /// [`ClientError::NoNode`], which lists the failure at each address.
    pub async fn connect(
        cluster: &str,
        key: Option<ClusterKey>,
        nodes: impl Names,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            client: RpcClient::connect(cluster, key, nodes.names(), FailoverPolicy::OnLeave)
                .await?,
        })
    }

    /// Sends a command line and returns the node's reply. A rejected command also returns `Ok`,
    /// with a reply that begins with `(error)`.
    ///
    /// # Errors
    /// If no reply is received.
    pub async fn ask(&self, line: impl AsRef<[u8]>) -> Result<String, ClientError> {
        if split(line.as_ref()).is_ok_and(|args| {
            matches!(
                ConsoleRequest::parse(&args),
                Ok(ConsoleRequest::Subscribe(..))
            )
        }) {
            self.client.disable_failover();
        }
        let text = self
            .client
            .call(
                CONSOLE_REQUEST,
                Bytes::copy_from_slice(line.as_ref()),
                REPLY_TIMEOUT,
            )
            .await?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Waits for messages on the topics subscribed to with [`ask`](Self::ask), and returns them as
    /// lines. Not cancel safe: dropping the future may lose messages.
    ///
    /// # Errors
    /// [`ClientError::Ended`] if the connection to the node is lost; [`ClientError::Refused`] if
    /// there are no subscriptions.
    pub async fn messages(&self) -> Result<String, ClientError> {
        match self
            .client
            .call(MESSAGES_REQUEST, Bytes::new(), REPLY_TIMEOUT)
            .await
        {
            Ok(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            Err(ClientError::Lost { node, reason }) => Err(ClientError::Ended { node, reason }),
            Err(error) => Err(error),
        }
    }

    /// Checks the whole cluster.
    #[doc(hidden)] // for the CLI
    pub async fn diagnose(&self) -> Result<Diagnosis, Box<dyn std::error::Error>> {
        let json = self
            .client
            .call(DOCTOR_REQUEST, Bytes::new(), DOCTOR_TIMEOUT)
            .await?;
        Ok(serde_json::from_slice(&json)?)
    }

    /// Waits until the connection closes, and returns the reason.
    pub async fn ended(&self) -> ClientError {
        self.client.ended().await
    }
}
