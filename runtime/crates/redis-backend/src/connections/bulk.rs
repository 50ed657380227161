//! The connection of an import or export, which sends pipelines.
//!
//! Connection failures are not retried: Redis may come back empty, and the copy would then wrongly
//! report success.

use std::time::Duration;

use headcount_cluster::platform::executor::timeout;
use headcount_presence::Error;
use redis::aio::ConnectionLike as _;
use redis::{Cmd, Pipeline, Value};

use crate::connections::connect::Connection;
use crate::connections::server_checks::{info_field, reject_partial_server};
use crate::connections::{command_connection, reply};
use crate::error::{RedisFault, backend_error};
use crate::options::{RedisBuilder, connect_error};

/// The minimum command timeout, because a large key is copied in one step.
const MIN_COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct BulkConnection {
    connection: Connection,
    /// The description of the server in error messages.
    description: String,
    command_timeout: Duration,
    /// Whether the server is known to have the commands of Redis 7.
    pub(crate) is_version_7: bool,
}

impl BulkConnection {
    pub(crate) async fn open(options: &RedisBuilder) -> Result<Self, Error> {
        let dialer = options.dialers()?.data;
        let description = format!("Redis at {}", dialer.endpoint());
        let opened = command_connection::first_connection(&dialer, options.timeouts.startup).await;
        let mut redis = Self {
            connection: opened.map_err(|error| connect_error(&description, &error))?,
            description,
            command_timeout: options.timeouts.command.max(MIN_COMMAND_TIMEOUT),
            is_version_7: false,
        };
        // It also works for a user who may not run `INFO`.
        let info = redis.query(&redis::cmd("INFO")).await.and_then(reply::bulk);
        let info = info.ok().flatten().unwrap_or_default();
        let info = String::from_utf8_lossy(&info);
        // A node of a Redis Cluster would report its share of the keys as if it were all of them.
        reject_partial_server(&info).map_err(|fault| redis.error(fault))?;
        let major = info.lines().find_map(|it| {
            it.strip_prefix("redis_version:")?
                .split('.')
                .next()?
                .parse()
                .ok()
        });
        redis.is_version_7 = major >= Some(7_u32);
        Ok(redis)
    }

    /// Fails if the server is a replica that may lack its primary's data. Otherwise returns a
    /// replica's replication id, which changes if it loads other data.
    pub(crate) async fn check_synchronized(&self) -> Result<Option<String>, Error> {
        let reason = match self
            .query(redis::cmd("INFO").arg("replication"))
            .await
            .and_then(reply::bulk)
        {
            Ok(info) => {
                let info = String::from_utf8_lossy(info.as_deref().unwrap_or_default());
                match info_field(&info, "master_link_status") {
                    None => return Ok(None),
                    Some("up") => return Ok(info_field(&info, "master_replid").map(str::to_owned)),
                    Some(_) => "is not synchronized with its primary",
                }
            }
            Err(RedisFault::Rejected { .. }) if !self.is_replica().await => return Ok(None),
            Err(RedisFault::Rejected { .. }) => {
                "does not allow INFO, so it may not be synchronized"
            }
            Err(fault) => return Err(self.error(fault)),
        };
        Err(self.incomplete_replica(reason))
    }

    /// Every user may run `HELLO`.
    async fn is_replica(&self) -> bool {
        let hello = self.query(&redis::cmd("HELLO")).await;
        let role = ["role", "replica"].map(|text| Value::BulkString(text.into()));
        (hello.and_then(reply::value_pairs)).is_ok_and(|pairs| pairs.contains(&role.into()))
    }

    pub(crate) fn incomplete_replica(&self, reason: &str) -> Error {
        backend_error(format!(
            "{} is a replica that {reason}, and keys may be missing; use the primary, wait for \
             `master_link_status:up`, or accept its data as it is with `REPLICAOF NO ONE`",
            self.description
        ))
    }

    pub(crate) async fn query(&self, command: &Cmd) -> Result<Value, RedisFault> {
        self.within_timeout(command.query_async(&mut self.connection.clone()))
            .await
    }

    /// Returns one reply for each command. Pass each to [`checked`], because it may be an error.
    pub(crate) async fn query_all(&self, pipeline: &Pipeline) -> Result<Vec<Value>, RedisFault> {
        if pipeline.is_empty() {
            return Ok(Vec::new());
        }
        self.within_timeout(self.connection.clone().req_packed_commands(
            pipeline,
            0,
            pipeline.len(),
        ))
        .await
    }

    async fn within_timeout<T>(
        &self,
        request: impl Future<Output = redis::RedisResult<T>>,
    ) -> Result<T, RedisFault> {
        let waited = self.command_timeout;
        let response = timeout(waited, request)
            .await
            .or(Err(RedisFault::TimedOut { waited }))?;
        response.map_err(|error| RedisFault::classify(&error))
    }

    pub(crate) fn error(&self, fault: RedisFault) -> Error {
        fault.into_error(&self.description)
    }
}

/// Fails if a reply is or contains an error.
pub(crate) fn checked(reply: Value) -> Result<Value, RedisFault> {
    reply
        .extract_error()
        .map_err(|error| RedisFault::classify(&error))
}
