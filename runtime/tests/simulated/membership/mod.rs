//! Nodes that join, leave or crash.

mod crashes;
mod joining;
mod leaving;
