//! What an operator sees: probes, metrics and alerts.

#[cfg(all(feature = "http", feature = "resp", target_os = "linux"))]
mod alerts;
#[cfg(all(feature = "http", feature = "resp"))]
mod health;
#[cfg(feature = "http")]
pub(crate) mod http;
#[cfg(all(feature = "http", feature = "resp"))]
mod metrics;
#[cfg(all(feature = "http", feature = "resp"))]
mod players;
#[cfg(all(feature = "http", feature = "resp"))]
mod port_health;
#[cfg(feature = "resp")]
pub(crate) mod redis_port;
