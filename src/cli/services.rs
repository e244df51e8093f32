//! `corediscover services`: registers and deregisters services with the agent. The messages match Consul's.

use std::net::SocketAddr;
use std::path::PathBuf;

use corediscover_agent_config::read_paths;
use corediscover_base::url::escape;
use corediscover_client::Reply;
use corediscover_dns::model::is_host_address;
use corediscover_host::hint::fault;
use serde_json::{Map, Value, json};

use super::arguments::pair;
use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on};

/// Arguments of `services`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: ServicesCommand,
}

#[derive(clap::Subcommand)]
enum ServicesCommand {
    /// Register services from flags or configuration files.
    Register {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        service: Service,
        /// Files with service definitions, in the agent's configuration format.
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Deregister services by ID or from configuration files.
    Deregister {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// ID of the service.
        #[arg(long, default_value = "", hide_default_value = true)]
        id: String,
        /// Files with service definitions, in the agent's configuration format.
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

/// A service defined by flags.
#[derive(clap::Args)]
struct Service {
    /// ID of the service [default: its name].
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Name of the service.
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// Address of the service [default: the node's address].
    #[arg(long, default_value = "", hide_default_value = true)]
    address: String,
    /// Port of the service.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Unix socket on which the service listens, instead of address and port.
    #[arg(long, value_name = "PATH", default_value = "", hide_default_value = true)]
    socket: String,
    /// Tag of the service; may be repeated.
    #[arg(long)]
    tag: Vec<String>,
    /// Metadata of the service; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    meta: Vec<(String, String)>,
    /// Address of the service in another network, such as `wan=192.0.2.1:80`; may be repeated.
    #[arg(long, value_name = "NETWORK=ADDRESS", value_parser = pair)]
    tagged_address: Vec<(String, String)>,
    /// Kind of the service, for service mesh proxies.
    #[arg(long, default_value = "", hide_default_value = true)]
    kind: String,
}

impl Service {
    /// Builds the body of the registration request.
    fn body(&self) -> Value {
        let mut body = Map::new();
        let texts = [
            ("Kind", &self.kind),
            ("ID", &self.id),
            ("Name", &self.name),
            ("Address", &self.address),
            ("SocketPath", &self.socket),
        ];
        for (key, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            body.insert(key.to_owned(), text.as_str().into());
        }
        let texts = |pairs: &[(String, String)]| -> Map<String, Value> {
            pairs.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect()
        };
        let addresses: Map<String, Value> =
            self.tagged_address.iter().map(|(network, text)| (network.clone(), address(text))).collect();
        body.insert("Port".to_owned(), self.port.into());
        body.insert("Tags".to_owned(), self.tag.clone().into());
        body.insert("Meta".to_owned(), texts(&self.meta).into());
        body.insert("TaggedAddresses".to_owned(), addresses.into());
        body.into()
    }
}

/// Converts an address with an optional port to the API's format.
fn address(text: &str) -> Value {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return json!({ "Address": address.ip().to_string(), "Port": address.port() });
    }
    let named = text.rsplit_once(':').filter(|(host, _)| !host.contains(':'));
    match named.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?))) {
        Some((host, port)) => json!({ "Address": host, "Port": port }),
        None => json!({ "Address": text }),
    }
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        ServicesCommand::Register { connection, service, files } => {
            let services = match (files.is_empty(), service.name.is_empty()) {
                (true, true) => {
                    let text = "Service registration requires at least one argument or flags.";
                    return Ok(output.refuse(text));
                }
                (false, false) => {
                    return Ok(output.refuse("Service registration requires arguments or -id, not both."));
                }
                (true, false) => vec![service.body()],
                (false, true) => defined(&files, output)?,
            };
            services.iter().try_for_each(check_addresses)?;
            register(&connection, &services, output)
        }
        ServicesCommand::Deregister { connection, id, files } => {
            let services = match (files.is_empty(), id.is_empty()) {
                (true, true) => {
                    let text = "Service deregistration requires at least one argument or -id.";
                    return Ok(output.refuse(text));
                }
                (false, false) => {
                    return Ok(output.refuse("Service deregistration requires arguments or -id, not both."));
                }
                (true, false) => vec![json!({ "ID": id })],
                (false, true) => defined(&files, output)?,
            };
            deregister(&connection, &services, output)
        }
    }
}

/// Reads the service definitions from configuration files, and prints any warnings.
fn defined(files: &[PathBuf], output: &mut Output) -> anyhow::Result<Vec<Value>> {
    let fragment = read_paths(files, None)?;
    for warning in &fragment.warnings {
        output.note(warning);
    }
    Ok(fragment.services.iter().map(|definition| definition.body().clone()).collect())
}

/// Rejects addresses that clients cannot connect to. As in Consul, the agent itself accepts any string.
fn check_addresses(service: &Value) -> anyhow::Result<()> {
    let tagged = service["TaggedAddresses"].as_object().into_iter().flat_map(Map::values);
    let mut addresses = std::iter::once(service).chain(tagged).filter_map(|entry| entry["Address"].as_str());
    match addresses.find(|address| !address.is_empty() && !is_host_address(address)) {
        Some(address) => Err(fault(
            format!(
                "Invalid service address for {}: {address:?} is neither an IP address nor a host name",
                service["Name"]
            ),
            "correct the address; a service's port belongs in --port, or in `port` in a file",
        )),
        None => Ok(()),
    }
}

fn register(connection: &ConnectionArgs, services: &[Value], output: &mut Output) -> anyhow::Result<u8> {
    let client = connection.one_agent_client("services register")?;
    for service in services {
        let name = service["Name"].as_str().unwrap_or_default();
        let registered = block_on(async { Ok(client.register_service(service).await) })?;
        explain(registered, &format!("Error registering service {name:?}"))?;
        output.data(&format!("Registered service: {name}\n"))?;
    }
    Ok(EXIT_SUCCESS)
}

fn deregister(connection: &ConnectionArgs, services: &[Value], output: &mut Output) -> anyhow::Result<u8> {
    let client = connection.one_agent_client("services deregister")?;
    for service in services {
        // Like the agent, treat an empty ID as unset.
        let given = |key: &str| service[key].as_str().filter(|text| !text.is_empty());
        let id = given("ID").or_else(|| given("Name")).unwrap_or_default();
        let path = format!("/v1/agent/service/deregister/{}", escape(id));
        let gone = block_on(async { Ok(client.put(&path, &[], "").await.and_then(Reply::accepted)) })?;
        explain(gone, &format!("Error deregistering service {id:?}"))?;
        output.data(&format!("Deregistered service: {id}\n"))?;
    }
    Ok(EXIT_SUCCESS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::address;

    #[test]
    fn an_address_may_have_a_port() {
        for (text, read) in [
            ("10.0.0.1:80", json!({ "Address": "10.0.0.1", "Port": 80 })),
            ("[fd00::1]:80", json!({ "Address": "fd00::1", "Port": 80 })),
            ("web.example:80", json!({ "Address": "web.example", "Port": 80 })),
            ("fd00::1", json!({ "Address": "fd00::1" })),
            ("web.example", json!({ "Address": "web.example" })),
        ] {
            assert_eq!(address(text), read);
        }
    }
}
