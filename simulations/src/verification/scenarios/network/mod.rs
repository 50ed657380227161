//! Scenarios of partitions, firewalls and broken links.

pub(super) mod cut_off;
pub(super) mod flapping_link;
pub(super) mod half_broken_host;
pub(super) mod heard_late;
pub(super) mod hearsay;
pub(super) mod long_partition_past_grace;
pub(super) mod one_way_partition;
pub(super) mod rejecting_firewall;
pub(super) mod split_brain;
