//! One running actor: its calls, events, alarms and panics.

mod alarms;
mod bystanders;
mod calls;
mod deadlocks;
mod events;
pub(super) mod sleep;
mod supervision;
