//! Real nodes on loopback, through the library API. These tests share one binary because each takes
//! seconds to build.

#![allow(clippy::unwrap_used)] // The helpers are test code too.

mod acknowledgement;
mod atomic;
mod builders;
mod busy;
mod drops_during_leave;
mod early_drop;
mod files;
mod followers;
mod game_loop;
mod histories;
mod keys;
mod kicks;
mod large_join;
mod large_messages;
mod late_joiner;
mod listings;
mod members;
mod presence_actor;
mod resumes;
mod rosters;
mod stopping;
mod stuck_rule;
mod tracking;
mod typed_data;
mod unused_files;
mod visits;

use cluster_harness::wait;
use runtime_harness::nodes;
