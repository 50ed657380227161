//! Benchmarks of the Redis backend. They print tables for `docs/reference/benchmarks.md`, and assert no times.

mod bursts;
mod distant_redis;
mod roster_costs;
