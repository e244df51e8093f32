//! The interface of a service registry.

use async_trait::async_trait;
use corediscover_registration::confinement::RegistryState;
use corediscover_registration::{Command, Registered};

/// A registry of services.
#[async_trait]
pub trait Registry: Send + Sync {
    /// Checks that the registry is reachable; returns a line about it for the log.
    async fn ping(&self) -> anyhow::Result<String>;

    /// The address at which other machines reach this one, if the registry provides it. A loopback address
    /// means that the registry serves only this machine.
    async fn machine_address(&self) -> anyhow::Result<Option<String>>;

    /// Reads all registered services and checks.
    async fn registered(&self) -> anyhow::Result<Registered>;

    /// Like [`Registry::registered`], with the data that secure mode needs. By default, a registry is not secured.
    async fn state(&self) -> anyhow::Result<RegistryState> {
        Ok(RegistryState { registered: self.registered().await?, ..RegistryState::default() })
    }

    /// Executes a command; repeating it is harmless.
    async fn carry_out(&self, command: &Command) -> Result<(), CommandError>;

    /// Whether the registry supports health checks and maintenance mode.
    fn has_checks(&self) -> bool {
        true
    }

    /// How often the token that services are registered with has been replaced.
    fn token_replacements(&self) -> u64 {
        0
    }

    /// Refreshes the TTL of this process's services, in registries where services expire.
    async fn renew(&self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Why a command was not executed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The registry rejected the command and would reject it again.
    #[error("{0}")]
    Refused(String),
    /// The command may succeed later.
    #[error("{0}")]
    Failed(String),
}
