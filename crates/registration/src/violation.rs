//! The reasons why secure mode refuses a container's service, each with a remedy.

/// A setting of a container that would affect more than that container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Violation {
    /// The message omits the URL, which may contain a password.
    #[error("its check would connect to an address or port that is not the container's")]
    CheckTarget,
    #[error(
        "its check would connect to an address from a label, which Docker does not list for the container"
    )]
    LabelledAddress,
    #[error("its check would run a command on the host")]
    Script,
    #[error("the service name and ID `consul` belong to the servers")]
    ReservedName,
    #[error("the ID `{0}` would replace a service or check that was not registered for this container")]
    ForeignId(String),
    #[error("the ID `{0}` has the form HOST:CONTAINER:PORT, but names another container")]
    ContainerId(String),
    #[error("port {port} of {address} does not belong to the container")]
    Address { address: String, port: u16 },
}

impl Violation {
    /// Describes how to get the service registered.
    pub fn remedy(&self) -> String {
        let (change, trust) = match self {
            Self::CheckTarget => {
                ("check a path on a TCP port, as in `SERVICE_80_CHECK_HTTP=/health`", "checks")
            }
            Self::Script | Self::LabelledAddress => ("use Docker's HEALTHCHECK", "checks"),
            Self::ReservedName => ("choose another `SERVICE_NAME` and `SERVICE_ID`", "services"),
            Self::ForeignId(_) => ("choose another `SERVICE_ID`, deregister the other service", "services"),
            Self::ContainerId(_) => ("choose another `SERVICE_ID`", "services"),
            Self::Address { .. } => ("publish the port on that address", "services"),
        };
        format!("{change}, or start the registrator with `--trust {trust}` if you trust all images")
    }
}
