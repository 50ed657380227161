//! Limits, large keys and values, and the rules of reserved keys.

mod large_keys;
mod large_values;
mod limits;
mod reserved_keys;
