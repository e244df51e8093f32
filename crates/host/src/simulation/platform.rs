//! The RNG and clock of a simulated process, which is single-threaded.

use super::running;
use crate::platform::Platform;

/// The platform of a simulated process on this thread.
#[derive(Debug)]
pub struct SimulatedPlatform {
    /// The number of the process; its clock may be wrong.
    pub process: u64,
}

impl Platform for SimulatedPlatform {
    fn random_bits(&self) -> u128 {
        running::bits().expect("a simulation is running")
    }

    fn wall_seconds(&self) -> u64 {
        running::wall_seconds(self.process).expect("a simulation is running")
    }

    fn threads(&self) -> bool {
        false
    }
}
