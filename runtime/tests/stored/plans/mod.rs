//! Saved plans of explorations. A release may shift the timing of a run, so no test depends on that.

mod call_faults;
mod version_1;
mod version_2;
