//! The stamps under which homes write: a home of a later view writes later stamps, whatever the clocks say.
//!
//! Of concurrent values readers see the one with the latest stamp. A home that was cut off may have written values that
//! reached nobody, and a lock that the next home grants must not lose to them at the heal. So a home that asks for
//! consent says up to which stamp it would write. The node that consents remembers this, and tells homes of other views
//! to write later stamps. A home with the consent of more than half of the nodes has asked at least one that had
//! consented to the home before it.
//!
//! No clock is moved: a clock that is far ahead pushes only the stamps of homes.

use headcount_cluster::Hlc;

/// What a node knows of the stamps of homes.
#[derive(Debug, Default)]
pub(super) struct Stamps {
    /// The view to which this node has consented last, and the latest stamp that it has granted under it.
    granted: (u64, Hlc),
    /// Up to where homes of earlier views may have written.
    used: Hlc,
}

impl Stamps {
    /// Up to where homes of other views than this one may have written.
    pub(super) fn used_before(&self, view: u64) -> Hlc {
        let (of, granted) = self.granted;
        if of == view { self.used } else { self.used.max(granted) }
    }

    /// A home of this view may write up to there.
    pub(super) fn grant(&mut self, view: u64, until: Hlc) {
        let former = if self.granted.0 == view { self.granted.1 } else { Hlc::default() };
        self.used = self.used_before(view);
        self.granted = (view, until.max(former));
    }

    /// Somebody else knows that homes of earlier views may have written up to there.
    pub(super) fn learn(&mut self, used: Hlc) {
        self.used = self.used.max(used);
    }
}
