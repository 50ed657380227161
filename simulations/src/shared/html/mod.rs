//! Building blocks of the HTML reports.

pub(crate) mod chart;
pub(crate) mod page;
