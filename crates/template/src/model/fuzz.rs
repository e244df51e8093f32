//! Fuzz target for `corediscover::fuzz`: renders malformed templates with malformed responses.

use std::sync::Arc;

use corediscover_base::address;
use jiff::Timestamp;

use super::run::{self, Session};
use super::{Answer, Body, Facts, Options, Question, Template};

/// Maximum number of actions that a fuzzed template may run.
const ACTIONS: u64 = 500;
/// Maximum size in bytes of a fuzzed template's output.
const SIZE: usize = 1 << 16;

/// [`Facts`] that return the same response for every query.
struct FixedResponse<'a>(&'a [u8]);

impl Facts for FixedResponse<'_> {
    fn get(&self, question: &Question) -> Option<Arc<Answer>> {
        question.read(200, self.0).ok().map(Arc::new)
    }

    fn env(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }

    fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH
    }

    fn random(&self, bytes: &mut [u8]) {
        bytes.fill(1);
    }

    fn addresses(&self) -> Result<address::Facts, String> {
        Ok(address::Facts::default())
    }

    fn plugin(&self, program: &str, _arguments: &[String]) -> Result<Vec<u8>, String> {
        Ok(program.as_bytes().to_vec())
    }
}

/// Uses the first line as the response to every query and the rest as the template. Checks that every error
/// points to a line within the template.
pub fn fuzz(bytes: &[u8]) {
    let end = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len());
    let (answer, text) = (&bytes[..end], bytes.get(end + 1..).unwrap_or_default());
    let lines = text.split(|byte| *byte == b'\n').count();
    let options = Options::default();
    let template = match Template::parse("fuzz", text, &options) {
        Ok(Template(Body::Go(source))) => source,
        Ok(Template(Body::Tera(_))) => return,
        Err(error) => return assert!((1..=lines).contains(&error.line), "{error}"),
    };
    let facts = FixedResponse(answer);
    let mut session = Session::new(Some(&template), &options, &facts);
    session.steps_max = ACTIONS;
    session.size_max = SIZE;
    if let Err(error) = run::text(&template, &mut session) {
        assert!((1..=lines).contains(&error.line), "{error}");
    }
}

/// Templates that use most of the language and one function of each family.
pub fn seeds() -> Vec<Vec<u8>> {
    const SERVICES: &str = r#"[{"Node": {"Node": "a", "Address": "10.0.0.1", "Meta": {"k": "v"}}, "Service": {"ID": "web-1", "Service": "web", "Tags": ["x"], "Port": 80, "Weights": {"Passing": 1}}, "Checks": [{"CheckID": "c", "Status": "passing"}]}]"#;
    const PAIRS: &str =
        r#"[{"Key": "app/a/b", "Value": "eyJhIjogWzEsIDIuNSwgbnVsbF19", "Flags": 0, "LockIndex": 1}]"#;
    [
        (SERVICES, "{{- range $i, $one := service \"x.web@dc1~_agent|passing\" -}}\n{{ if $i }},{{ else }}{{ .Node }}:{{ .Port }}{{ end }}\n{{ else }}none{{ end -}}"),
        (SERVICES, "{{ with service \"web\" }}{{ range $tag, $all := byTag . }}{{ $tag }}{{ len $all }}{{ end }}{{ (index . 0).Checks.AggregatedStatus }}{{ toJSONPretty . }}{{ end }}"),
        (PAIRS, "{{ range tree \"app\" }}{{ .Key | replaceAll \"/\" \"-\" | toUpper }}={{ .Value }}{{ end }}{{ with $m := tree \"app\" | explode }}{{ toYAML $m }}{{ toTOML $m }}{{ end }}"),
        (PAIRS, "{{ $v := key \"app/a/b\" | parseJSON }}{{ index $v.a 1 }}{{ $v | toJSON | base64Encode | base64Decode | sha256Hex }}{{ keyOrDefault \"a\" \"b\" }}"),
        ("{}", "{{ define \"t\" }}{{ . }}{{ if lt . 5 }}{{ template \"t\" (add . 1) }}{{ end }}{{ end }}{{ template \"t\" 1 }}{{ executeTemplate \"t\" 4 }}{{ block \"b\" . }}x{{ end }}"),
        ("null", "{{/* a */}}{{ $x := 0x1F }}{{ $x = 1e3 }}{{ range 9 }}{{ if eq . 3 }}{{ continue }}{{ else if ge . 7 }}{{ break }}{{ end }}{{ print . 'a' `b` \"\\u00e9\\x41\" $x nil true }}{{ end }}"),
        ("", "{{ printf \"%5.2f|%-6q|%+v|%#x|%[2]*[1]d|%T\" 2.5 \"a\" (parseYAML \"{a: [1, ~, 0o7, 2020-01-02], b: &x {c: on}, d: *x}\") \"hex\" 3 nil }}{{ slice \"abc\" 1 2 }}{{ html \"<a>\" }}{{ js \"'\" }}{{ urlquery \"a b\" }}"),
        ("", "{{ scratch.Set \"a\" 1 }}{{ scratch.MapSet \"m\" \"k\" 3 }}{{ range $k, $v := scratch.MapValues \"m\" }}{{ $v }}{{ end }}{{ range loop 3 }}{{ . }}{{ end }}{{ timestamp \"Jan _2 06 03:04PM MST\" }}{{ env \"A\" | regexReplaceAll \"(A)\" \"$1b\" }}"),
        ("", "{{ sprig_dict \"a\" (sprig_list 1 \"b\" 2.5) | sprig_toJson }}{{ sprig_date \"2006-01-02\" 0 }}{{ sprig_semverCompare \"^1.2 || >2\" \"1.3.0-a\" }}{{ sprig_snakecase \"aBCd\" | sprig_abbrev 5 }}{{ sprig_until 4 | spew_sdump }}"),
        ("", "{{ \"a=1,b=2\" | splitToMap \",\" \"=\" | toJSON | indent 4 }}{{ join \",\" (split \"\" \"abc\") }}{{ divide 2 10 | modulo 3 }}{{ sockaddr \"GetAllInterfaces | attr \\\"name\\\"\" }}{{ writeToFile \"/f\" \"\" \"\" \"0644\" \"append\" \"x\" }}"),
    ]
    .map(|(answer, template)| format!("{answer}\n{template}").into_bytes())
    .to_vec()
}
