//! Reads other than commands: views, queries and change notifications.

pub(crate) mod inspect;
mod notifications;
pub(crate) mod presence_inspect;
pub(crate) mod presence_queries;
pub(crate) mod presence_totals;
pub(crate) mod table_view;
mod watches;
