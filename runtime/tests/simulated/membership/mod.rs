//! Nodes that join, leave or crash.

mod at_rest;
mod crashes;
mod joining;
mod leaving;
