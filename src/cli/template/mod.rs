//! `corediscover template`: renders templates, with consul-template's flags, configuration, signals and exit
//! codes.

mod flags;

use std::path::PathBuf;

use corediscover_base::version::{CONSUL_TEMPLATE_VERSION, REVISION};
use corediscover_catalog::acl::MachineToken;
use corediscover_client::Client;
use corediscover_host::hint::{WithHint as _, fault, report};
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_template::config::{AgentConnection, AgentTls};
use corediscover_template::daemon::{self, DaemonOptions, Failure};

pub(crate) use self::flags::Args;
use super::tls_options::TlsArgs;
use super::{EXIT_SUCCESS, Output, settings_file, token};

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.wants_version {
        output.data(&format!("consul-template v{CONSUL_TEMPLATE_VERSION} ({REVISION})\n"))?;
        return Ok(EXIT_SUCCESS);
    }
    let print = |bytes: &[u8]| Output::standard().bytes(bytes);
    let options = DaemonOptions { flags: args.given, locate_agent, connect, print };
    Ok(daemon::run(&options).unwrap_or_else(|Failure { code, error }| {
        output.note(&report(&error));
        code
    }))
}

fn locate_agent(address: String) -> anyhow::Result<String> {
    settings_file::at_agent(address, std::env::var_os(VARIABLE).map(PathBuf::from).as_deref())
}

fn connect(agent: AgentConnection<'_>) -> anyhow::Result<Client> {
    let token = token::read(agent.token_file, Some(agent.token))?;
    let AgentTls { ca_file, ca_path, client_cert, client_key, server_name } = agent.tls.clone();
    if client_cert.is_none() && client_key.is_some() {
        return Err(fault("a client key was given without its certificate", "add --consul-ssl-cert"));
    }
    // The certificate file may also contain the key.
    let client_key = client_key.or_else(|| client_cert.clone());
    let tls = TlsArgs { ca_file, ca_path, client_cert, client_key, tls_server_name: server_name };
    let client = tls.client_at(agent.address, token, agent.verifies);
    let client = client.hint("check --consul-addr and the -consul-ssl-* flags")?;
    let client = token::or_unit(client.with_token_file(agent.token_file), MachineToken::Template)?;
    Ok(match agent.login {
        Some((name, password)) => client.with_login(name, password),
        None => client,
    })
}

#[cfg(test)]
mod tests {
    use super::{AgentConnection, AgentTls, connect};

    #[test]
    fn client_uses_the_configured_address() {
        for address in
            ["http://127.0.0.1:8500", "http://10.0.0.1:80", "https://10.0.0.1:8501", "unix:///run/a.sock"]
        {
            let agent = AgentConnection {
                address: address.parse().unwrap(),
                token: "",
                token_file: None,
                login: None,
                tls: &AgentTls::default(),
                verifies: true,
            };
            assert_eq!(connect(agent).unwrap().address().to_string(), address);
        }
    }
}
