//! The result of a checker.

/// A guarantee, how often it was checked, and its violations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The guarantee's identifier, such as `G1`.
    pub promise: &'static str,
    /// A one-line description of the guarantee.
    pub words: &'static str,
    /// The number of checks made. Zero means that the history did not exercise the guarantee.
    pub judged: u64,
    /// The violations, at most ten.
    pub broken: Vec<Violation>,
}

/// A violation of a guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The virtual time of the violation, in milliseconds.
    pub at: u64,
    /// A description of what happened, for debugging.
    pub words: String,
}

/// The maximum number of violations reported for one guarantee in one history. A rerun after a fix
/// shows the rest.
const MAX_VIOLATIONS: usize = 10;

impl Verdict {
    pub(super) fn new(guarantee: &'static str, description: &'static str) -> Self {
        Self {
            promise: guarantee,
            words: description,
            judged: 0,
            broken: Vec::new(),
        }
    }

    /// Records one check, and a violation unless `holds`.
    pub(super) fn check(&mut self, holds: bool, at: u64, message: impl FnOnce() -> String) {
        self.judged += 1;
        if !holds && self.broken.len() < MAX_VIOLATIONS {
            self.broken.push(Violation {
                at,
                words: message(),
            });
        }
    }

    /// Records a violation unconditionally.
    pub(super) fn fail(&mut self, at: u64, message: impl FnOnce() -> String) {
        self.check(false, at, message);
    }

    /// Whether the guarantee held.
    pub fn is_kept(&self) -> bool {
        self.broken.is_empty()
    }
}
