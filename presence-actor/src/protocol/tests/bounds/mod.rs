//! Limits, large keys and large values.

mod large_keys;
mod large_values;
mod limits;
