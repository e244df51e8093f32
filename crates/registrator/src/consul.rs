//! The registry of a Consul-compatible agent: translates commands into HTTP requests.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use async_trait::async_trait;
use corediscover_catalog::acl::{SECURITY_PATH, SecurityMode, SecurityStatus};
use corediscover_client::{Client, ClientError};
use corediscover_registration::confinement::RegistryState;
use corediscover_registration::{
    Command, Registered, RegisteredCheck, RegisteredService, Service, application,
};

use super::registry::{CommandError, Registry};

/// Prefix of Consul's response to a rejected script check. It comes with status 500, although the failure is
/// permanent.
const SCRIPTS_REFUSED: &str = "Scripts are disabled on this agent";

/// The services of one agent.
pub struct Consul {
    client: Client,
    /// Whether the agent was in secure mode at the last read of its state.
    is_secured: AtomicBool,
}

impl Consul {
    pub fn new(client: Client) -> Self {
        Self { client, is_secured: AtomicBool::new(false) }
    }

    /// Whether a foreign container asks for the name of an application's service.
    async fn takes_name_of_application(&self, service: &Service) -> Result<bool, ClientError> {
        if !self.is_secured.load(Ordering::Relaxed) || application::is_marked(&service.tags) {
            return Ok(false);
        }
        let query = [("tag", application::TAG), ("stale", "")];
        match self.client.catalog_service(&service.name, &query).await {
            Ok(instances) => Ok(!instances.is_empty()),
            // The agent cannot read a catalog, for example before it has joined. That must not stop all registrations.
            Err(ClientError::Status { .. } | ClientError::Name(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn security_mode(&self) -> Result<SecurityMode, ClientError> {
        match self.client.get_json::<SecurityStatus>(SECURITY_PATH, &[]).await {
            Ok(status) => Ok(status.mode),
            // Consul and releases before 0.3 lack the route.
            Err(ClientError::Status { code: 404 | 405, .. }) => Ok(SecurityMode::Off),
            // `block_endpoints` must not lift the restrictions, so an agent that may be secured counts as secured.
            Err(ClientError::Status { code: 403, .. }) => {
                let denies =
                    self.client.get("/v1/agent/services", &[]).await?.accepted()?.denies_by_default();
                Ok(if denies { SecurityMode::On } else { SecurityMode::Off })
            }
            Err(error) => Err(error),
        }
    }

    async fn request(&self, command: &Command) -> Result<(), ClientError> {
        match command {
            Command::Register(wanted) => self.client.register_service(&wanted.body()).await,
            Command::Deregister { id, .. } => self.client.deregister_service(id).await,
            Command::UpdateCheck { id, status, output } => {
                self.client.update_check(id, status.as_str(), output).await
            }
            Command::RemoveCheck { id } => self.client.deregister_check(id).await,
            Command::Pause { id, why } => self.client.service_maintenance(id, true, why.reason()).await,
            Command::Resume { id } => self.client.service_maintenance(id, false, "").await,
        }
    }
}

/// Whether the failure is permanent, meaning that the agent rejected the request body, or that no URL can
/// name the service.
fn is_final(error: &ClientError) -> bool {
    match error {
        ClientError::Status { code: 400 | 413 | 422, .. } | ClientError::Name(_) => true,
        ClientError::Status { code: 500, body } => body.starts_with(SCRIPTS_REFUSED),
        _ => false,
    }
}

/// The address that the agent advertises to the cluster; `None` if it is unavailable.
pub(super) async fn agent_address(client: &Client) -> anyhow::Result<Option<IpAddr>> {
    match client.agent_self().await {
        Ok(about) => {
            Ok(about.pointer("/Member/Addr").and_then(|address| address.as_str()?.parse::<IpAddr>().ok()))
        }
        Err(error) if error.is_unreachable() => Err(error.into()),
        // These failures are temporary, as when the agent reaches no server to check the token.
        Err(error @ ClientError::Status { code: 429 | 500..=599, .. }) => Err(error.into()),
        Err(error) => {
            // A token may only allow access to services; then the address is determined in another way.
            tracing::debug!("cannot read the agent's address: {error}");
            Ok(None)
        }
    }
}

#[async_trait]
impl Registry for Consul {
    async fn ping(&self) -> anyhow::Result<String> {
        let leader = self.client.status_leader().await?;
        Ok(format!("consul: current leader  {}", leader.unwrap_or_default()))
    }

    async fn machine_address(&self) -> anyhow::Result<Option<String>> {
        let address = agent_address(&self.client).await?;
        // A remote agent's loopback address does not refer to this machine.
        let is_elsewhere = |address: &IpAddr| address.is_loopback() && !self.client.address().is_here();
        Ok(address.filter(|address| !is_elsewhere(address)).map(|address| address.to_string()))
    }

    async fn registered(&self) -> anyhow::Result<Registered> {
        Ok(self.state().await?.registered)
    }

    async fn state(&self) -> anyhow::Result<RegistryState> {
        let (services, checks, mode) =
            tokio::try_join!(self.client.agent_services(), self.client.agent_checks(), self.security_mode())
                .context("cannot list the agent's services and checks")?;
        let services = services.into_iter().map(|(id, service)| {
            let held = RegisteredService {
                name: service.name,
                tags: service.tags,
                address: service.address,
                port: service.port,
                meta: service.meta,
            };
            (id, held)
        });
        self.is_secured.store(mode == SecurityMode::On, Ordering::Relaxed);
        let check_services =
            checks.iter().map(|(id, check)| (id.clone(), check.service_id.clone())).collect();
        let checks = checks
            .into_iter()
            .map(|(id, check)| (id, RegisteredCheck { status: check.status, notes: check.notes }));
        let registered = Registered { services: services.collect(), checks: checks.collect() };
        Ok(RegistryState { registered, mode, check_services })
    }

    fn token_replacements(&self) -> u64 {
        self.client.token_replacements()
    }

    async fn carry_out(&self, command: &Command) -> Result<(), CommandError> {
        let convert = |error: ClientError| {
            let is_final = is_final(&error);
            let text = format!("{:#}", anyhow::Error::from(error));
            if is_final { CommandError::Refused(text) } else { CommandError::Failed(text) }
        };
        if let Command::Register(wanted) = command
            && self.takes_name_of_application(&wanted.service).await.map_err(convert)?
        {
            return Err(CommandError::Refused(
                "the name belongs to an application of `corediscover deploy`; choose another SERVICE_NAME"
                    .to_owned(),
            ));
        }
        self.request(command).await.map_err(convert)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientError, is_final};

    #[test]
    fn only_a_rejected_body_is_a_permanent_failure() {
        for (code, body, want) in [
            (400, "Invalid check: TTL must be > 0 for TTL checks", true),
            (500, "Scripts are disabled on this agent from remote calls; to enable, …", true),
            (500, "No cluster leader", false),
            (403, "Permission denied", false),
            (404, "Unknown service ID", false),
        ] {
            let error = ClientError::Status { code, body: body.to_owned() };
            assert_eq!(is_final(&error), want, "{error}");
        }
    }
}
