//! Compares the CLI's output with recordings of Consul's CLI.

use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use Difference::{Effect, Stderr, Stdout};
use corediscover_base::version::CONSUL_VERSION;
use regex::Regex;

use crate::support::machine::{Machine, exchange, formed};
use crate::support::{TIMEOUT, binary, decode_output, eventually, loopback};

/// How a command's behaviour differs from the recording.
#[derive(Debug, Clone, Copy)]
enum Difference {
    /// Only stderr differs.
    Stderr,
    /// Stdout differs, and stderr is not compared either.
    Stdout,
    /// The effect differs, so the command is skipped. The given command, unless empty, runs instead and must
    /// succeed.
    Effect(&'static str),
}

const SURPLUS: &str = "surplus arguments are an error";
const NAMED: &str = "the error names the argument";
const COLUMNS: &str = "the columns are those of Consul 1.21";
const NO_WAN_POOL: &str = "a cluster without a key or certificates has no WAN pool";
const OWN_ERRORS: &str = "the error suggests a fix";
const OWN_WARNINGS: &str = "only warnings that apply to corediscover are printed";
const NOT_VALID: &str = "an agent would not start with this configuration";
const BEFORE_COORDINATE: &str =
    "the recording holds only in an agent's first 15 s, so `rtt` has its own test";

const TWO_BUILTIN: &str = "there is a built-in global read-only policy, as in Consul 1.16";
const TEMPLATED: &str = "the error also mentions the flag for templated policies";

/// Command lines whose result deliberately differs from the recording, with the reason.
const DIFFERENT: &[(&str, Difference, &str)] = &[
    ("acl policy list", Stdout, TWO_BUILTIN),
    ("acl policy list -format=json", Stdout, TWO_BUILTIN),
    ("acl policy read -id=0", Effect(""), TWO_BUILTIN),
    ("acl token create", Stderr, TEMPLATED),
    ("acl role create -name=r3", Stderr, TEMPLATED),
    ("acl token read -self", Stdout, "the token has the description of Consul 1.21"),
    ("consul kv get a -token=zz", Stderr, "flags may follow arguments"),
    ("consul kv put a b c", Stderr, NAMED),
    (
        "consul kv put -base64 b \"***\"",
        Effect("consul kv put b"),
        "Consul prints an error and erases the value",
    ),
    ("consul kv put /slash 1", Effect(""), "the leading slash is stripped, as in `kv get`"),
    ("consul kv get -datacenter=nope b", Stderr, "the error ends with its reason"),
    ("consul kv import \"{bad\"", Stderr, "the error shows the expected format"),
    (
        "consul kv import '[{\"key\":\"q\",\"flags\":3,\"value\":\"***\"}]'",
        Stderr,
        "the error shows the expected format",
    ),
    ("consul snapshot save /none/x", Stderr, "snapshots are verified before they are written"),
    ("consul version -format=zz", Stderr, "the error lists the valid formats"),
    ("consul version x", Effect(""), SURPLUS),
    ("consul keygen x", Effect(""), SURPLUS),
    ("CONSUL_HTTP_SSL=zz consul members", Stderr, OWN_ERRORS),
    ("CONSUL_HTTP_SSL=1 consul members", Stderr, OWN_ERRORS),
    ("consul members -ca-file=/none", Stderr, "certificates are read only when needed"),
    ("consul members -token-file=/none", Stderr, OWN_ERRORS),
    (
        "consul config read -kind=proxy-defaults -name=global",
        Stdout,
        "the fields are ordered as in Consul 1.21",
    ),
    ("consul members", Stdout, COLUMNS),
    ("consul members -status=alive", Stdout, COLUMNS),
    ("consul members -detailed", Stdout, "corediscover's gossip uses different tags"),
    ("consul members -wan", Effect(""), NO_WAN_POOL),
    ("consul members x", Effect(""), SURPLUS),
    ("consul info | cut -d= -f1 | sort -u", Stdout, "there are no Go runtime or Serf statistics"),
    ("consul info x | head -1", Effect(""), SURPLUS),
    ("consul join -wan 127.0.0.1", Effect(""), NO_WAN_POOL),
    ("consul rtt rec1", Effect(""), BEFORE_COORDINATE),
    ("consul rtt rec1 none", Effect(""), BEFORE_COORDINATE),
    ("consul rtt rec1 rec1", Effect(""), BEFORE_COORDINATE),
    ("consul reload x", Effect(""), SURPLUS),
    ("consul leave x", Stderr, NAMED),
    ("consul maint x", Effect(""), SURPLUS),
    ("consul operator raft list-peers", Stdout, COLUMNS),
    ("consul operator raft list-peers -stale=true", Stdout, COLUMNS),
    ("consul operator raft list-peers x", Effect(""), SURPLUS),
    ("consul operator autopilot state", Stdout, "the node metadata matches `catalog nodes -detailed`"),
    ("consul operator autopilot state -format=json", Stdout, "JSON object keys are unordered"),
    (
        "echo hello > x.txt; consul validate x.txt",
        Stderr,
        "a file argument is read regardless of its extension",
    ),
    ("consul validate -config-format=zz c.cfg", Stderr, "the error includes the closing quote"),
    ("printf 'data_dir = ' > h/b.hcl; consul validate h", Effect(""), NOT_VALID),
    ("rm h/b.hcl; printf 'service { port = 1 }' > h/b.hcl; consul validate h", Effect(""), NOT_VALID),
    (
        "printf 'service { name = \"x\" check { interval = \"10s\" } }' > h/b.hcl; consul validate h",
        Effect(""),
        NOT_VALID,
    ),
];

/// Fragments of Consul's errors that corediscover words differently, with the reason. The start of the error
/// must still match.
const REWORDED_ERRORS: &[(&str, &str)] = &[
    ("(Permission denied)", "the agent's response matches Consul 1.21"),
    ("Unexpected response code: 403\n", "the agent's response is shown"),
    ("(Failed to parse ACL rules: At ", "the error names the line and the rule"),
    (": dial ", OWN_ERRORS),
    (": strconv.Parse", "Go function names mean nothing to the user"),
    ("Too many arguments (", NAMED),
    ("(No service registered with ID", "the agent's response matches Consul 1.21"),
    ("(Bad request: Unknown log level", "the agent's response matches Consul 1.21"),
    ("config: Open failed on", OWN_ERRORS),
    ("* invalid config key nope", "the error names the line"),
    ("unexpected end of JSON input", "the error names the line"),
];

/// Settings for which the output of `validate` differs, in any command line that contains them.
const SETTINGS: &[(&str, Difference, &str)] = &[
    ("bootstrap_expect = ", Stderr, OWN_WARNINGS),
    ("ui = true", Stderr, OWN_WARNINGS),
    ("acl_datacenter = ", Effect(""), NOT_VALID),
];

/// Recorded command lines that allow a fixed time, which a busy machine can exceed. Each has a replacement
/// that waits for the result instead, and must print the same.
const WITHOUT_FIXED_TIME: &[(&str, &str)] = &[
    (
        "consul services register -name=web -port=80 -tag=b -tag=a; sleep 1; consul catalog services",
        "consul services register -name=web -port=80 -tag=b -tag=a; \
         retry 'consul catalog services | grep -q web'; consul catalog services",
    ),
    (
        r#"timeout 3 consul watch -type=key -key=a "cat; echo""#,
        r#"start consul watch -type=key -key=a "cat; echo"; await_lines 2; expire"#,
    ),
    (
        "timeout 3 consul watch -shell=false -type=key -key=a cat",
        "start consul watch -shell=false -type=key -key=a cat; await_lines 1; expire",
    ),
    (
        r#"(timeout 5 consul watch -type=key -key=w "cat; echo" & sleep 2; consul kv put w 1; wait)"#,
        r#"start consul watch -type=key -key=w "cat; echo"; await_lines 2; consul kv put w 1; await_lines 4; expire; true"#,
    ),
    (
        r#"timeout 3 consul watch -type=key -key=a "exit 5""#,
        r#"timeout 120 consul watch -type=key -key=a "exit 5""#,
    ),
];

/// The shell functions of those replacements. `expire` first gives the command a second in which it must neither
/// exit nor print more. `timeout` treats SIGALRM as the end of its time, and exits with status 124.
const SHELL_FUNCTIONS: &str = r#"
    retry() { timeout 120 sh -c "until $1; do sleep 0.1; done"; }
    start() { : >output; timeout 300 "$@" >output & }
    await_lines() { retry "[ \$(wc -l <output) -ge $1 ]"; }
    expire() { sleep 1; kill -ALRM $!; wait $!; status=$?; cat output; return $status; }
"#;

/// The prefix that runs a command with the management token. Most recorded ACL commands begin with it.
const MANAGEMENT: &str = "CONSUL_HTTP_TOKEN=99999999-9999-4999-8999-999999999999 consul ";

/// The id of the recorded agent.
const NODE_ID: &str = "0a0a0a0a-1111-4222-8333-444444444444";

/// A recorded shell command with its exit code and output.
#[derive(Debug, Default)]
struct Step {
    line: String,
    code: i32,
    output: String,
    errors: String,
}

/// Adds the node metadata `consul-version` of Consul 1.21 to the tables and JSON of a recording.
fn with_version(recorded: &str) -> String {
    let in_json = Regex::new(r#"(> +)"consul-network-segment": """#).unwrap();
    in_json.replace_all(recorded, format!("$0,\n$1\"consul-version\": \"{CONSUL_VERSION}\"")).replace(
        "consul-network-segment=",
        &format!("consul-network-segment=, consul-version={CONSUL_VERSION}"),
    )
}

fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in with_version(text).lines() {
        let Some((mark, rest)) = line.split_at_checked(1) else { continue };
        if mark == "$" {
            steps.push(Step { line: rest.trim_start().to_owned(), ..Step::default() });
            continue;
        }
        let Some(step) = steps.last_mut() else { continue };
        let target = match mark {
            "=" => {
                step.code = rest.trim().parse().unwrap();
                continue;
            }
            ">" => &mut step.output,
            "!" => &mut step.errors,
            _ => panic!("{line}"),
        };
        if let Some(last) = rest.strip_prefix('|') {
            target.push_str(last);
        } else {
            target.push_str(rest.strip_prefix(' ').unwrap_or(rest));
            target.push('\n');
        }
    }
    steps
}

/// Whether `text` matches `wanted`, in which `{{num}}`, `{{uuid:1}}`, `{{usage}}` and similar placeholders
/// match variable parts. Column widths in tables are ignored, because they depend on the length of the
/// addresses.
fn matches_recording(text: &str, wanted: &str) -> bool {
    let blanks = Regex::new(" {2,}").unwrap();
    let narrow = |text: &str| blanks.replace_all(text, "  ").into_owned();
    let is_table = wanted.starts_with("Node  ");
    let (text, wanted) =
        if is_table { (narrow(text), narrow(wanted)) } else { (text.to_owned(), wanted.to_owned()) };
    let ids = Regex::new(r"\\\{\\\{uuid:\d+\\\}\\\}").unwrap();
    let pattern = ids
        .replace_all(&regex::escape(&wanted), "[0-9a-f-]{36}")
        .replace(r"\{\{num\}\}", r"\d+(\.\d+)?")
        .replace(r"\{\{time\}\}", r"[0-9]{4}[-0-9TZ:. ]+(\+0000 UTC)?")
        .replace(r"\{\{hash\}\}", "[A-Za-z0-9+/]{43}=")
        .replace(r"\{\{usage\}\}", r"[\s\S]*")
        .replace(r"\{\{any\}\}", r"[\s\S]*");
    Regex::new(&format!("^{pattern}$")).unwrap().is_match(&text)
}

fn sorted(text: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines.join("\n")
}

/// Whether stderr matches the recording. Ignores hints, which Consul does not print, and the empty line that
/// ends Consul's error lists.
fn stderr_matches(errors: &str, wanted: &str) -> bool {
    let wanted = &wanted.replace("\n\n)", ")");
    let hint =
        if errors.starts_with("hint: ") { Some(0) } else { errors.find("\nhint: ").map(|end| end + 1) };
    let errors = &errors[..hint.unwrap_or(errors.len())];
    let begin = wanted.split([':', '(']).next().unwrap_or_default().trim_end();
    let is_own = REWORDED_ERRORS.iter().any(|(part, _)| wanted.contains(part)) && errors.starts_with(begin);
    is_own || matches_recording(errors, wanted)
}

/// Replays recorded commands against the agent at `agent`, in an empty directory and with this binary
/// installed as `consul`.
fn play(recorded: &str, agent: Ipv4Addr) {
    let dir = tempfile::tempdir().unwrap();
    let programs = tempfile::tempdir().unwrap();
    symlink(binary(), programs.path().join("consul")).unwrap();
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH").unwrap());
    let run = |line: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(dir.path()).stdin(Stdio::null()).env_clear();
        shell.env("PATH", &path).env("CONSUL_HTTP_ADDR", format!("{agent}:8500"));
        decode_output(&shell.output().unwrap())
    };
    let mut wrong = Vec::new();
    let steps = steps(recorded);
    assert!(steps.len() >= 5);
    for step in steps {
        let line = step.line.strip_prefix(MANAGEMENT).unwrap_or(&step.line);
        let known = DIFFERENT.iter().find(|(known, ..)| *known == line);
        let setting = || SETTINGS.iter().find(|(setting, ..)| step.line.contains(setting));
        let differs = known.or_else(setting).map(|(_, differs, _)| *differs);
        if let Some(Effect(instead)) = differs {
            assert!(instead.is_empty() || run(instead).0 == 0, "{instead}");
            continue;
        }
        let here = |text: &str| text.replace("127.0.0.1", &agent.to_string());
        let (code, output, errors) = match WITHOUT_FIXED_TIME.iter().find(|(recorded, _)| *recorded == line) {
            Some((_, replacement)) => run(&format!("{SHELL_FUNCTIONS}{replacement}")),
            None => run(&here(&step.line)),
        };
        // With a background process, the order of the output lines is not deterministic.
        let lines = |text: &str| if step.line.contains(" & ") { sorted(text) } else { text.to_owned() };
        let is_right = code == step.code
            && (matches!(differs, Some(Stdout))
                || matches_recording(&lines(&output), &lines(&here(&step.output))))
            && (differs.is_some() || stderr_matches(&errors, &here(&step.errors)));
        if !is_right {
            wrong.push(format!("{step:?}\nfound {code}\n{output}\n{errors}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

fn play_with_agent(recorded: &str) {
    let machine = Machine::agent("rec1", &["-dev", "-node-id", NODE_ID]).started();
    formed(&[&machine], 1);
    play(recorded, machine.address);
}

/// Like [`play_with_agent`], but with ACLs enabled and a default policy of deny.
fn play_with_acls(recorded: &str, tokens: &str) {
    let acl = format!("acl {{ enabled = true default_policy = \"deny\" {tokens} }}");
    let machine = Machine::agent("rec1", &["-dev", "-node-id", NODE_ID, "-hcl", &acl]).started();
    eventually(TIMEOUT, "the anonymous token exists", || {
        let anonymous = "X-Consul-Token: anonymous\r\n";
        let path = "/v1/acl/token/self";
        let response = exchange(machine.socket(8500), "GET", path, anonymous, b"", TIMEOUT)?;
        (response.0 == 200).then_some(())
    });
    play(recorded, machine.address);
}

#[test]
fn acl_output_matches_consul() {
    let master = "tokens { master = \"99999999-9999-4999-8999-999999999999\" }";
    play_with_acls(include_str!("../fixtures/consul-cli/acl.txt"), master);
    play_with_acls(include_str!("../fixtures/consul-cli/acl-bootstrap.txt"), "");
    play_with_agent(include_str!("../fixtures/consul-cli/acl-off.txt"));
}

#[test]
fn kv_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/kv.txt"));
}

#[test]
fn snapshot_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/snapshot.txt"));
}

#[test]
fn watch_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/watch.txt"));
}

#[test]
fn catalog_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/catalog.txt"));
}

#[test]
fn cluster_command_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/cluster.txt"));
}

#[test]
fn rtt_prints_an_estimate_or_names_the_node_without_a_coordinate() {
    let machine = Machine::agent("rec1", &["-dev"]).started();
    formed(&[&machine], 1);
    // This node has no agent, so it has no coordinate until the test writes one.
    assert!(machine.put("/v1/catalog/register", r#"{"Node": "far", "Address": "127.0.0.2"}"#));
    eventually(TIMEOUT, "the agent writes its coordinate", || {
        machine.get("/v1/coordinate/nodes")?.get(0).cloned()
    });
    for nodes in ["far", "far none", "far far", "rec1 far"] {
        let (code, output, errors) = machine.types(&format!("corediscover rtt {nodes}"));
        assert_eq!((code, output.as_str()), (1, ""), "{nodes}: {errors}");
        assert!(
            stderr_matches(&errors, "Could not find a coordinate for node \"far\"\n"),
            "{nodes}: {errors}"
        );
    }

    // A single agent stays at the origin, with the minimum height of 0.01 ms.
    let update =
        r#"{"Node": "far", "Coord": {"Vec": [0.03, 0, 0, 0, 0, 0, 0, 0], "Error": 0.1, "Height": 0.001}}"#;
    assert!(machine.put("/v1/coordinate/update", update));
    let estimate = "Estimated far <-> rec1 rtt: 31.010 ms (using LAN coordinates)\n";
    assert_eq!(machine.command(&["rtt", "far"]), (0, estimate.to_owned(), String::new()));
}

#[test]
fn config_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/config.txt"));
}

#[test]
fn keyring_output_matches_consul() {
    let flags = ["-dev", "-node-id", NODE_ID, "-encrypt", "AAECAwQFBgcICQoLDA0ODw=="];
    let machine = Machine::agent("rec1", &flags).started();
    formed(&[&machine], 1);
    play(include_str!("../fixtures/consul-cli/keyring.txt"), machine.address);
}

#[test]
fn maint_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/maint.txt"));
}

#[test]
fn operator_output_matches_consul() {
    play_with_agent(include_str!("../fixtures/consul-cli/operator.txt"));
}

#[test]
fn usage_and_connection_errors_match_consul() {
    play(include_str!("../fixtures/consul-cli/main.txt"), loopback());
}

#[test]
fn validate_output_matches_consul() {
    play(include_str!("../fixtures/consul-cli/validate.txt"), loopback());
}
