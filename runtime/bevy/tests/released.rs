//! Frozen apps of earlier releases.

#[path = "../../tests/released/fifth/bevy.rs"]
mod fifth;
