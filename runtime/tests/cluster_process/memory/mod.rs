//! Memory use under many clients and large data.

#[cfg(all(target_os = "linux", feature = "resp"))]
mod client_memory;
#[cfg(all(feature = "resp", target_os = "linux"))]
mod large_data;
