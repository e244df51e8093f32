//! The flags of consul-template. Each maps to a configuration key, whose parser also validates the flag's
//! value.

use clap::{Arg, ArgAction, ArgMatches, Command};
use corediscover_template::config::{CONFIG_FLAG, FlagValue};

#[derive(Debug)]
struct Flag {
    name: &'static str,
    key: &'static str,
    kind: Kind,
    /// Help text; the flag is hidden if this is empty.
    help: &'static str,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    /// Takes a value with this name; the last occurrence applies.
    Value(&'static str),
    /// Takes a value with this name; occurrences accumulate.
    Values(&'static str),
    /// `-flag` or `-flag=false`.
    Switch,
}

use Kind::{Switch, Value, Values};

const fn flag(name: &'static str, kind: Kind, key: &'static str, help: &'static str) -> Flag {
    Flag { name, key, kind, help }
}

/// The flag that prints the version. It maps to no key.
const VERSION: &str = "version";

/// All flags. Those without help text are aliases or have no effect.
#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    flag("template", Values("TEMPLATE:FILE:COMMAND"), "template", "Template, destination file, and an optional command to run when the file changes; may be repeated"),
    flag(CONFIG_FLAG, Values("PATH"), CONFIG_FLAG, "Configuration file or directory, in HCL or JSON; may be repeated"),
    flag("once", Switch, "once", "Exit after rendering every template once"),
    flag("dry", Switch, "dry", "Print the rendered templates instead of writing them"),
    flag("diff", Switch, "diff", "Print how each file would change instead of writing it"),
    flag("parse-only", Switch, "parse_only", "Only check the templates"),
    flag("wait", Value("MIN[:MAX]"), "wait", "Minimum and maximum time to batch changes before writing a file, such as 2s:10s"),
    flag("exec", Value("COMMAND"), "exec.command", "Child process to start and supervise once all files are rendered"),
    flag("exec-reload-signal", Value("SIGNAL"), "exec.reload_signal", "Signal to send the child when a file changes; without it, the child is restarted"),
    flag("exec-kill-signal", Value("SIGNAL"), "exec.kill_signal", "Signal that stops the child [default: SIGINT]"),
    flag("exec-kill-timeout", Value("TIME"), "exec.kill_timeout", "Time to wait for the child to stop before killing it [default: 30s]"),
    flag("exec-splay", Value("TIME"), "exec.splay", "Maximum random delay before reloading or restarting the child"),
    flag("exec-env-pristine", Switch, "exec.env.pristine", "Give the child only the environment variables from --exec-env-custom"),
    flag("exec-env-custom", Values("NAME=VALUE"), "exec.env.custom", "Environment variable to set for the child; may be repeated"),
    flag("exec-env-allowlist", Values("PATTERN"), "exec.env.allowlist", "Pass only matching environment variables to the child, such as CONSUL_*; may be repeated"),
    flag("exec-env-denylist", Values("PATTERN"), "exec.env.denylist", "Withhold matching environment variables from the child; may be repeated"),
    flag("consul-addr", Value("ADDRESS"), "consul.address", "Address of the agent; also CONSUL_HTTP_ADDR"),
    flag("consul-token", Value("TOKEN"), "consul.token", "ACL token; other users can see command lines, so prefer CONSUL_HTTP_TOKEN or a file"),
    flag("consul-token-file", Value("FILE"), "consul.token_file", "File that contains the ACL token"),
    flag("consul-auth", Value("NAME[:PASSWORD]"), "consul.auth", "HTTP basic authentication, for a proxy in front of the agent"),
    flag("consul-retry", Switch, "consul.retry.enabled", "Retry when the agent does not respond [default: true]"),
    flag("consul-retry-attempts", Value("NUMBER"), "consul.retry.attempts", "Number of retries until all files are first rendered; 0 for unlimited [default: 12]"),
    flag("consul-retry-backoff", Value("TIME"), "consul.retry.backoff", "Initial delay between retries, which doubles each time [default: 250ms]"),
    flag("consul-retry-max-backoff", Value("TIME"), "consul.retry.max_backoff", "Maximum delay between retries [default: 1m]"),
    flag("consul-ssl", Switch, "consul.ssl.enabled", "Connect to the agent over HTTPS"),
    flag("consul-ssl-verify", Switch, "consul.ssl.verify", "Verify the agent's certificate [default: true]"),
    flag("consul-ssl-ca-cert", Value("FILE"), "consul.ssl.ca_cert", "CA certificate that signed the agent's certificate"),
    flag("consul-ssl-ca-path", Value("DIR"), "consul.ssl.ca_path", "Directory of CA certificates"),
    flag("consul-ssl-cert", Value("FILE"), "consul.ssl.cert", "Client certificate, for agents that require one"),
    flag("consul-ssl-key", Value("FILE"), "consul.ssl.key", "Private key of the client certificate"),
    flag("consul-ssl-server-name", Value("NAME"), "consul.ssl.server_name", "Server name to expect in the agent's certificate"),
    flag("vault-addr", Value("URL"), "vault.address", "Address of Vault; also VAULT_ADDR"),
    flag("vault-token", Value("TOKEN"), "vault.token", "Vault token; other users can see command lines, so prefer VAULT_TOKEN or a file"),
    flag("vault-agent-token-file", Value("FILE"), "vault.vault_agent_token_file", "File that contains the Vault token, which is read for each request"),
    flag("vault-renew-token", Switch, "vault.renew_token", "Renew the Vault token [default: true, unless it is in that file]"),
    flag("vault-unwrap-token", Switch, "vault.unwrap_token", "Unwrap the Vault token before using it"),
    flag("vault-default-lease-duration", Value("TIME"), "vault.default_lease_duration", "Lease to assume for a secret without one [default: 5m]"),
    flag("vault-retry", Switch, "vault.retry.enabled", "Retry failed requests to Vault [default: true]"),
    flag("vault-retry-attempts", Value("NUMBER"), "vault.retry.attempts", "Like --consul-retry-attempts, for Vault"),
    flag("vault-retry-backoff", Value("TIME"), "vault.retry.backoff", "Like --consul-retry-backoff, for Vault"),
    flag("vault-retry-max-backoff", Value("TIME"), "vault.retry.max_backoff", "Like --consul-retry-max-backoff, for Vault"),
    flag("vault-ssl-verify", Switch, "vault.ssl.verify", "Verify Vault's certificate [default: true]"),
    flag("vault-ssl-ca-cert", Value("FILE"), "vault.ssl.ca_cert", "CA certificate that signed Vault's certificate"),
    flag("vault-ssl-ca-path", Value("DIR"), "vault.ssl.ca_path", "Directory of CA certificates for Vault"),
    flag("vault-ssl-cert", Value("FILE"), "vault.ssl.cert", "Client certificate for Vault"),
    flag("vault-ssl-key", Value("FILE"), "vault.ssl.key", "Private key of the client certificate for Vault"),
    flag("vault-ssl-server-name", Value("NAME"), "vault.ssl.server_name", "Server name to expect in Vault's certificate"),
    flag("max-stale", Value("TIME"), "max_stale", "Maximum staleness of responses; 0 always queries the leader [default: 2s]"),
    flag("default-left-delimiter", Value("TEXT"), "default_delimiters.left", "Left delimiter of template actions [default: {{]"),
    flag("default-right-delimiter", Value("TEXT"), "default_delimiters.right", "Right delimiter of template actions [default: }}]"),
    flag("template-error-fatal", Switch, "template_error_fatal", "Exit if a template has an error [default: true]"),
    flag("log-level", Value("LEVEL"), "log_level", "Log level: trace, debug, info, warn or err; also CT_LOG [default: warn]"),
    flag("pid-file", Value("FILE"), "pid_file", "File to write the process ID to"),
    flag("kill-signal", Value("SIGNAL"), "kill_signal", "Signal that stops this process, in addition to SIGTERM [default: SIGINT]"),
    flag("reload-signal", Value("SIGNAL"), "reload_signal", "Signal that reloads the configuration and templates [default: SIGHUP]"),
    flag(VERSION, Switch, VERSION, "Print the version"),
    // Aliases from consul-template before 0.19.
    flag("consul", Value("ADDRESS"), "consul.address", ""),
    flag("token", Value("TOKEN"), "consul.token", ""),
    flag("auth", Value("NAME[:PASSWORD]"), "consul.auth", ""),
    flag("retry", Value("TIME"), "consul.retry.backoff", ""),
    flag("ssl", Switch, "consul.ssl.enabled", ""),
    flag("ssl-verify", Switch, "consul.ssl.verify", ""),
    flag("ssl-ca-cert", Value("FILE"), "consul.ssl.ca_cert", ""),
    flag("ssl-cert", Value("FILE"), "consul.ssl.cert", ""),
    flag("ssl-key", Value("FILE"), "consul.ssl.key", ""),
    flag("exec-env-whitelist", Values("PATTERN"), "exec.env.whitelist", ""),
    flag("exec-env-blacklist", Values("PATTERN"), "exec.env.blacklist", ""),
    // Accepted, but have no effect.
    flag("consul-transport-dial-keep-alive", Value("TIME"), "consul.transport", ""),
    flag("consul-transport-dial-timeout", Value("TIME"), "consul.transport", ""),
    flag("consul-transport-disable-keep-alives", Switch, "consul.transport", ""),
    flag("consul-transport-max-idle-conns-per-host", Value("NUMBER"), "consul.transport", ""),
    flag("consul-transport-tls-handshake-timeout", Value("TIME"), "consul.transport", ""),
    flag("reap", Switch, "reap", ""),
    flag("dump-signal", Value("SIGNAL"), "dump_signal", ""),
    flag("dedup", Switch, "deduplicate", ""),
    flag("log-file", Value("PATH"), "log_file", ""),
    flag("log-rotate-bytes", Value("NUMBER"), "log_file", ""),
    flag("log-rotate-duration", Value("TIME"), "log_file", ""),
    flag("log-rotate-max-files", Value("NUMBER"), "log_file", ""),
    flag("syslog", Switch, "syslog", ""),
    flag("syslog-facility", Value("NAME"), "syslog", ""),
    flag("syslog-name", Value("NAME"), "syslog", ""),
    flag("vault-ssl", Switch, "vault.ssl.enabled", ""),
    flag("vault-grace", Value("TIME"), "vault.grace", ""),
    flag("vault-transport-dial-keep-alive", Value("TIME"), "vault.transport", ""),
    flag("vault-transport-dial-timeout", Value("TIME"), "vault.transport", ""),
    flag("vault-transport-disable-keep-alives", Switch, "vault.transport", ""),
    flag("vault-transport-max-idle-conns-per-host", Value("NUMBER"), "vault.transport", ""),
    flag("vault-transport-tls-handshake-timeout", Value("TIME"), "vault.transport", ""),
];

/// The given flags and their values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Args {
    pub(super) given: Vec<FlagValue>,
    pub(super) wants_version: bool,
}

impl clap::Args for Args {
    fn augment_args(command: Command) -> Command {
        FLAGS.iter().fold(command.args_override_self(true), |command, flag| command.arg(flag.arg()))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Args {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut args = Self::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for flag in FLAGS {
            let mut values = matches.get_many::<String>(flag.name).into_iter().flatten();
            if flag.name == VERSION {
                self.wants_version = values.next_back().is_some_and(|value| value != "false");
            } else {
                self.given.extend(values.map(|value| FlagValue {
                    name: flag.name,
                    key: flag.key,
                    value: value.clone(),
                }));
            }
        }
        Ok(())
    }
}

impl Flag {
    fn arg(&self) -> Arg {
        let arg = Arg::new(self.name).long(self.name).help(self.help).hide(self.help.is_empty());
        let arg = if self.name == VERSION { arg.short('v') } else { arg };
        match self.kind {
            Value(name) => arg.value_name(name).action(ArgAction::Set),
            Values(name) => arg.value_name(name).action(ArgAction::Append),
            Switch => arg
                .value_name("BOOL")
                .action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true"),
        }
    }
}
