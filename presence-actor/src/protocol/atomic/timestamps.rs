//! Timestamp ordering across views: a home node of a later view writes later timestamps, regardless
//! of clocks.
//!
//! Among concurrent values, the latest timestamp wins. A partitioned home node may have
//! unreplicated writes, and a lock granted by the next home node must not lose to those writes when
//! the partition heals. So a home node that requests a lease states the latest timestamp it will
//! use. The granting node records this bound and requires home nodes of other views to write later
//! timestamps. A home node learns its predecessor's bound from any node that has granted leases to
//! both.
//!
//! No clock is adjusted: a clock that is far ahead only advances the timestamps of home nodes.

use headcount_cluster::Hlc;

/// The timestamp bounds of home nodes, as known to this node.
#[derive(Debug, Default)]
pub(super) struct TimestampBounds {
    /// The view for which this node last granted a lease, and the latest timestamp that it granted
    /// for that view.
    granted: (u64, Hlc),
    /// The latest timestamp that home nodes of earlier views may have written.
    used: Hlc,
}

impl TimestampBounds {
    /// The latest timestamp that home nodes of views other than `view` may have written.
    pub(super) fn used_before(&self, view: u64) -> Hlc {
        let (granted_view, granted) = self.granted;
        if granted_view == view {
            self.used
        } else {
            self.used.max(granted)
        }
    }

    /// Allows a home node of `view` to write timestamps up to `until`.
    pub(super) fn grant(&mut self, view: u64, until: Hlc) {
        let previous = if self.granted.0 == view {
            self.granted.1
        } else {
            Hlc::default()
        };
        self.used = self.used_before(view);
        self.granted = (view, until.max(previous));
    }

    /// Merges another node's bound on the timestamps of earlier views.
    pub(super) fn merge(&mut self, used: Hlc) {
        self.used = self.used.max(used);
    }
}
