//! Frozen apps of earlier releases.

mod fifth;
