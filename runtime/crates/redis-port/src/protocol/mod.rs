//! The bytes of RESP: requests, replies and the streams that transport them.

pub(crate) mod error;
pub(crate) mod output;
pub(crate) mod parser;
pub(crate) mod replies;
pub(crate) mod stream;
