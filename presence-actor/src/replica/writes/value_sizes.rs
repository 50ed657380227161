//! Size limits of values: the configured ones, and a lower one while a member is older than 0.1.4.

use crate::replica::Replica;
use crate::replica::checks::check_size;
use crate::types::error::Result;
use crate::types::limits::MAX_UNFRAGMENTED_BYTES;

impl Replica {
    /// Whether a member runs a release before 0.1.4, and so needs each operation in one frame.
    pub fn has_peer_before_0_1_4(&self) -> bool {
        self.has_peer_before_0_1_4
    }

    #[inline]
    pub(crate) fn check_value(&self, value: &[u8]) -> Result<()> {
        self.check_value_bytes(value.len())
    }

    /// Checks the length of a member, field or value.
    #[inline]
    pub fn check_value_bytes(&self, bytes: usize) -> Result<()> {
        self.limits.check_value_bytes(bytes)?;
        if self.has_peer_before_0_1_4 {
            check_unfragmented("value", bytes)?;
        }
        Ok(())
    }

    /// Checks the values of a variadic command.
    #[inline]
    pub(crate) fn check_values(&self, command: &'static str, values: &[&[u8]]) -> Result<()> {
        self.limits.check_values(command, values)?;
        if self.has_peer_before_0_1_4 {
            for value in values {
                check_unfragmented("value", value.len())?;
            }
            check_unfragmented("command", values.iter().map(|it| it.len()).sum())?;
        }
        Ok(())
    }
}

#[cold]
fn check_unfragmented(what: &'static str, bytes: usize) -> Result<()> {
    let name = "until all nodes run 0.1.4 or later";
    check_size(what, bytes, MAX_UNFRAGMENTED_BYTES, name)
}
