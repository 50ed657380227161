//! One running actor: its calls, events, alarms and panics.

mod alarms;
mod bystanders;
mod calls;
mod deadlocks;
mod events;
mod order;
pub(super) mod sleep;
mod supervision;
