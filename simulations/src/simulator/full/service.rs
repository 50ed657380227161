//! Outside services: your code on named machines that have no node, such as a fake database.

/// A simulated service's identity. See [`Simulation::service`](super::Simulation::service).
#[derive(Debug)]
pub struct Service {
    pub(super) name: String,
    pub(super) start: u64,
}

impl Service {
    /// The name of its machine, which is also its host name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many times its machine has started the service, including this time.
    pub fn start(&self) -> u64 {
        self.start
    }
}
