//! Lets the container image take the place of the images of Consul, Registrator and consul-template. Each of them has
//! its own entry point, so the intended program has to be recognised from the arguments.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use corediscover_agent_config::ConsulImage;
use corediscover_host::hint::fault;

use super::NAME;

/// The entry point of Consul's image, which some Compose files name.
const SCRIPT: &str = "docker-entrypoint.sh";
const TEMPLATE: &str = "consul-template";
/// consul-template's image reads the configuration in this directory.
const TEMPLATE_CONFIG: &str = "/consul-template/config";
/// Flags that consul-template has and the agent does not.
const TEMPLATE_FLAGS: [&str; 8] =
    ["config", "consul", "consul-addr", "dry", "exec", "once", "template", "vault-addr"];
/// Flags that only Registrator has. They identify its command line even if the registry URI is wrong.
const REGISTRATOR_FLAGS: [&str; 8] =
    ["cleanup", "deregister", "explicit", "internal", "ip", "resync", "retry-attempts", "ttl"];
const REGISTRY_SCHEMES: [&str; 8] =
    ["consul", "consul-tls", "consul-unix", "consulkv", "consulkv-unix", "etcd", "skydns2", "zookeeper"];

/// Rewrites the command line if this process runs in the image.
pub(super) fn in_image(args: Vec<OsString>) -> Vec<OsString> {
    if !ConsulImage::is_active() {
        return args;
    }
    // `docker exec … corediscover` must print the help, and not start a second agent. Its parent is outside the container.
    let is_main = std::process::id() == 1 || std::os::unix::process::parent_id() == 1;
    if args.len() == 1 && !is_main {
        return args;
    }
    let has_files = std::fs::read_dir(TEMPLATE_CONFIG).is_ok_and(|mut files| files.next().is_some());
    // In the original image, the entry point adds the directory, so a container that replaces it does not read it.
    let is_entry_point = is_main && is_named(args.first(), &[NAME, SCRIPT]);
    let mut args = dispatch(args, has_files || std::env::var_os("CT_LOCAL_CONFIG").is_some());
    if is_entry_point && has_files && lacks_template_config(&args) {
        args.insert(1, format!("-config={TEMPLATE_CONFIG}").into());
    }
    args
}

/// Returns an explanatory error if the container's command is a shell, which the original images have.
pub(super) fn missing_shell(command: &str) -> Option<anyhow::Error> {
    (ConsulImage::is_active() && is_named(Some(&command.into()), &["sh", "ash", "bash"])).then(|| {
        fault(
            "cannot run a shell, because this image has none",
            "pass the command without `sh -c`, or copy /bin/corediscover into an image that has a shell",
        )
    })
}

/// Whether this command line runs consul-template, and names neither its configuration directory nor a file in it.
fn lacks_template_config(args: &[OsString]) -> bool {
    let names_it = |arg: &OsString| {
        arg.to_string_lossy().split(['=', ':']).any(|path| Path::new(path).starts_with(TEMPLATE_CONFIG))
    };
    is_named(args.first(), &[TEMPLATE]) && !args.iter().any(names_it)
}

/// Replaces the binary's name with that of the intended program.
fn dispatch(mut args: Vec<OsString>, has_template_config: bool) -> Vec<OsString> {
    if !is_named(args.first(), &[NAME, SCRIPT]) {
        return args;
    }
    let has_flag =
        |names: &[&str]| args.iter().filter_map(|arg| flag_name(arg)).any(|name| names.contains(&name));
    let starts_with_address = args.get(1).is_some_and(|first| is_registry(first) || is_host_and_port(first));
    let has_command = args.get(1).is_some_and(|first| flag_name(first).is_none()) && !starts_with_address;
    if has_command {
        if is_named(args.get(1), &[NAME, SCRIPT, TEMPLATE, "consul", "registrator"]) {
            return dispatch(args.split_off(1), has_template_config);
        }
    } else if starts_with_address || args.iter().any(|arg| is_registry(arg)) {
        args[0] = "registrator".into();
    } else if has_template_config || has_flag(&TEMPLATE_FLAGS) {
        args[0] = TEMPLATE.into();
    } else if has_flag(&REGISTRATOR_FLAGS) {
        args[0] = "registrator".into();
    } else if args.len() == 1 {
        args.extend(["agent", "-dev", "-client", "0.0.0.0"].map(OsString::from));
    }
    args
}

fn is_named(arg: Option<&OsString>, names: &[&str]) -> bool {
    arg.and_then(|arg| Path::new(arg).file_name()?.to_str()).is_some_and(|name| names.contains(&name))
}

fn flag_name(arg: &OsStr) -> Option<&str> {
    arg.to_str()?.strip_prefix('-')?.trim_start_matches('-').split('=').next()
}

/// Whether this is a registry URI, and not an address such as `consul:8301`.
fn is_registry(arg: &OsStr) -> bool {
    let parts = arg.to_str().and_then(|arg| arg.split_once(':'));
    parts.is_some_and(|(scheme, rest)| {
        REGISTRY_SCHEMES.contains(&scheme) && (rest.is_empty() || rest.starts_with("//"))
    })
}

fn is_host_and_port(arg: &OsStr) -> bool {
    let parts = arg.to_str().and_then(|arg| arg.rsplit_once(':'));
    parts.is_some_and(|(host, port)| !host.starts_with('-') && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_reads_its_directory_unless_the_command_selects_from_it() {
        for (line, wanted) in [
            ("/bin/consul-template -once", true),
            ("consul-template -config=/consul-template/config.hcl", true),
            ("consul-template -config /consul-template/config/a.hcl", false),
            ("consul agent", false),
        ] {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(lacks_template_config(&args), wanted, "{line}");
        }
    }

    #[test]
    fn commands_of_the_three_original_images_select_their_programs() {
        for (given, wanted) in [
            ("", "corediscover agent -dev -client 0.0.0.0"),
            ("consul agent -dev", "consul agent -dev"),
            ("docker-entrypoint.sh /bin/consul members", "/bin/consul members"),
            ("-server -join consul:8301", "corediscover -server -join consul:8301"),
            ("-data-dir=/var/lib/consul", "corediscover -data-dir=/var/lib/consul"),
            ("-config-dir /a", "corediscover -config-dir /a"),
            ("consul://consul", "registrator consul://consul"),
            ("-ip 10.0.0.1 consul:", "registrator -ip 10.0.0.1 consul:"),
            ("consul:8500", "registrator consul:8500"),
            ("-internal 10.0.0.1:8500", "registrator -internal 10.0.0.1:8500"),
            ("-join=consul:8301", "corediscover -join=consul:8301"),
            ("cmd:run 10.0.0.1", "corediscover cmd:run 10.0.0.1"),
            ("kv put a consul://b", "corediscover kv put a consul://b"),
            ("-log-level debug --template=a:b", "consul-template -log-level debug --template=a:b"),
            ("consul-template -config a", "consul-template -config a"),
        ] {
            let args = [NAME].into_iter().chain(given.split_whitespace()).map(OsString::from).collect();
            assert_eq!(dispatch(args, false).join(OsStr::new(" ")), wanted);
        }
    }
}
