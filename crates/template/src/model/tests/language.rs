//! Tests of individual language features and their errors.

use super::super::{FileToWrite, Language, Options, Question, Rendered, Template, TemplateError};
use super::World;

fn render_with(text: &str, options: &Options) -> Result<Rendered, TemplateError> {
    World::new().fill(&Template::parse("in.ctmpl", text, options)?)
}

fn render(text: &str) -> String {
    match render_with(text, &Options::default()) {
        Ok(rendered) => String::from_utf8(rendered.text).unwrap(),
        Err(error) => error.to_string(),
    }
}

#[track_caller]
fn check(cases: &[(&str, &str)]) {
    for (text, want) in cases {
        assert_eq!(render(text), *want, "{text}");
    }
}

#[test]
fn comments_variables_and_trimming() {
    check(&[
        ("a{{/* not shown */}}b {{- /* trimmed */ -}} c", "abc"),
        ("{{ $x := 1 }}{{ if true }}{{ $x = 2 }}{{ $y := 3 }}{{ $y }}{{ end }}{{ $x }}", "32"),
        ("{{ $x := 1 }}{{ if true }}{{ $x := 2 }}{{ $x }}{{ end }}{{ $x }}", "21"),
        ("{{- \"x\" -}}   {{ \"y\" }} {{- 3 }} {{ -3 }} {{-3}}", "xy3 -3 -3"),
        ("{{ with \"\" }}x{{ else with \"b\" }}{{ . }}{{ else }}y{{ end }}", "b"),
    ]);
}

#[test]
fn loops_over_lists_maps_numbers_and_nothing() {
    check(&[
        (r#"{{ range $i, $e := split "," "a,b" }}{{ $i }}={{ $e }};{{ else }}none{{ end }}"#, "0=a;1=b;"),
        (
            r#"{{ range $k, $v := parseJSON "{\"b\":1,\"a\":[1,2]}" }}{{ $k }}={{ $v }} {{ end }}"#,
            "a=[1 2] b=1 ",
        ),
        (r#"{{ range service "nope" }}x{{ else }}none{{ end }}"#, "none"),
        ("{{ range 3 }}{{ . }}{{ end }} {{ range $i := loop 2 5 }}{{ $i }}{{ end }}", "012 234"),
        (
            "{{ range 9 }}{{ if eq . 1 }}{{ continue }}{{ else if eq . 4 }}{{ break }}{{ end }}{{ . }}{{ end }}",
            "023",
        ),
        (
            "{{ range $i, $j := 3 }}{{ end }}",
            "in.ctmpl:1:20: at <3>: can't use 3 to iterate over more than one variable",
        ),
        ("{{ range 2.5 }}{{ end }}", "in.ctmpl:1:10: at <2.5>: range can't iterate over 2.5"),
    ]);
}

#[test]
fn logic_and_printing() {
    check(&[
        (
            r#"{{ and 1 0 "x" }} {{ or 0 "" "y" "z" }} {{ not 0 }} {{ and true }} {{ or false 0 }}"#,
            "0 y true true 0",
        ),
        (r#"{{ or "a" (mustEnv "NOT_SET") }}"#, "a"),
        (
            r#"{{ print "a" 1 2 "b" 3 "c" }}|{{ print 1 2 3 }}|{{ println "a" 1 }}|{{ print nil }}"#,
            "a1 2b3c|1 2 3|a 1\n|<nil>",
        ),
        (
            r#"{{ len "héé" }} {{ slice "abcdef" 1 3 }} {{ html "a" "<b>" }} {{ js "a'b" }} {{ urlquery "a/b c" }}"#,
            r"5 bc a&lt;b&gt; a\'b a%2Fb+c",
        ),
        (r#"{{ 3 | printf "%d-%s" 4 }}"#, "4-%!s(int=3)"),
    ]);
}

#[test]
fn kv_service_and_helper_functions_render_expected_output() {
    check(&[
        (
            r#"{{ keyOrDefault "app/name" "x" }}|{{ keyOrDefault "app/none" "x" }}|{{ keyOrDefault "app/empty" "x" }}"#,
            "shop|x|x",
        ),
        (
            r#"{{ range $tag, $all := service "web" | byTag }}{{ $tag }}:{{ range $all }}{{ .ID }},{{ end }} {{ end }}"#,
            "canary:web-b, prod:web-e,web-a, tls:web-e, urlprefix-/shop:web-a, v1:web-a, v2:web-e,web-b, ",
        ),
        (
            r#"{{ tree "service/web" | explode | toJSON }}"#,
            r#"{"limits":{"cpu":"2","mem":"512M"},"weight":"10"}"#,
        ),
        (
            r#"{{ "foo.bar.com" | regexReplaceAll "\\.(\\w+)" "-${1}x" }} {{ "ab12" | regexMatch "^[a-z]+\\d+$" }}"#,
            "foo-barx-comx true",
        ),
        (
            r#"{{ parseJSON "[1,\"<\"]" | toJSONPretty }}{{ "<" | toUnescapedJSON }}"#,
            "[\n  1,\n  \"\\u003c\"\n]\"<\"",
        ),
        (
            "{{ add 1 2 }} {{ subtract 1 2 }} {{ divide 3 10 }} {{ modulo 3 10 }} {{ minimum 3 4 }} {{ 10 | divide 4.0 }}",
            "3 1 3 1 3 2.5",
        ),
        (
            r#"{{ timestamp }} {{ timestamp "2006-01-02" }} {{ timestamp "unix" }}"#,
            "2024-03-05T14:07:09Z 2024-03-05 1709647629",
        ),
        (
            r#"{{ sprig_date "2006-01-02 15:04" 0 }} {{ sprig_round 3.14159 2 }} {{ sprig_duration "95" }}"#,
            "1970-01-01 00:00 3.14 1m35s",
        ),
        (r#"{{ plugin "echo" "a" "b" }}"#, "a b"),
    ]);
}

#[test]
fn errors_name_file_line_column_and_function() {
    check(&[
        (
            "\n{{ nomadVar \"a\" }}",
            "in.ctmpl:2:4: at <nomadVar \"a\">: error calling nomadVar: Nomad is not supported; read the value from the catalog, a KV entry or the environment",
        ),
        ("{{ if false }}{{ nomadVar \"a\" }}{{ end }}fine", "fine"),
        (
            r#"é{{ plugin "no" }}"#,
            "in.ctmpl:1:5: at <plugin \"no\">: error calling plugin: exec \"no\": not found",
        ),
        (
            "{{ divide 0 10 }}",
            "in.ctmpl:1:4: at <divide 0 10>: error calling divide: runtime error: integer divide by zero",
        ),
        (
            r#"{{ index (split "," "a") 1 }}"#,
            "in.ctmpl:1:4: at <index (split \",\" \"a\") 1>: error calling index: reflect: slice index out of range",
        ),
        ("a\n{{ end }}", "in.ctmpl:2:8: unexpected {{end}}"),
        ("{{ if }}x{{ end }}", "in.ctmpl:1:7: missing value for if"),
        ("{{ \"abc", "in.ctmpl:1:4: unterminated quoted string"),
    ]);
}

#[test]
fn runaway_templates_fail_with_an_error() {
    let parentheses = |inner: &str| format!("{}{inner}{}", "(print ".repeat(90), ")".repeat(90));
    let executed = parentheses("(executeTemplate \"a\")");
    for (text, want) in [
        (parentheses("1"), "1"),
        (
            format!("{{{{ define \"a\" }}}}{{{{ {executed} }}}}{{{{ end }}}}{{{{ template \"a\" }}}}"),
            "more than 150 nested pipelines",
        ),
        (
            "{{ define \"a\" }}{{ template \"a\" }}{{ end }}{{ template \"a\" }}".to_owned(),
            "maximum template depth (100000)",
        ),
        (
            "{{ $x := sprig_list }}{{ range 1000 }}{{ $x = sprig_list $x }}{{ end }}".to_owned(),
            "more than 500 levels of nested lists and maps",
        ),
        ("{{ sprig_repeat 2000000000 \"x\" }}".to_owned(), "larger than 1073741824 bytes"),
    ] {
        let text = if text.contains("{{") { text } else { format!("{{{{ {text} }}}}") };
        assert!(render(&text).contains(want), "{want}");
    }
}

#[test]
fn side_effects_are_returned_to_the_caller() {
    let text = r#"a{{ "b" | writeToFile "/f" "root" "0" "0640" "append,newline" }}{{ spew_printf "%d" 1 }}"#;
    let rendered = render_with(text, &Options::default()).unwrap();
    assert_eq!((&*rendered.text, &*rendered.printed), (&b"a"[..], &b"1"[..]));
    let (path, user, group) = ("/f".to_owned(), "root".to_owned(), "0".to_owned());
    assert_eq!(
        rendered.files,
        [FileToWrite { path, user, group, mode: 0o640, append: true, text: b"b\n".to_vec() }]
    );
}

#[test]
fn denied_functions_fail_only_where_they_are_called() {
    let function_denylist = vec!["plugin".to_owned(), "sprig_*".to_owned()];
    let options = Options { function_denylist, ..Options::default() };
    for (text, want) in [
        ("{{ if false }}{{ plugin \"echo\" }}{{ end }}a", None),
        ("{{ plugin \"echo\" }}", Some("error calling plugin: function is disabled")),
        ("{{ sprig_now }}", Some("error calling sprig_now: function is disabled")),
    ] {
        assert_eq!(render_with(text, &options).err().map(|error| error.message).as_deref(), want);
    }
    let tera = Options { language: Language::Tera, ..options };
    assert!(render_with("{{ plugin(program=\"echo\") }}", &tera).is_err());
}

#[test]
fn unresolved_queries_are_reported_as_missing() {
    let template = Template::parse(
        "a",
        r#"{{ key "a" }}{{ range service "web" }}{{ key .Node }}{{ end }}"#,
        &Options::default(),
    );
    let first = template.unwrap().render(&World::new()).unwrap();
    assert_eq!((first.asked.len(), &first.missing), (2, &first.asked));
    let early = Template::parse("a", r#"{{ (index (service "web") 0).Node }}"#, &Options::default()).unwrap();
    let error = early.render(&World::new()).unwrap_err();
    assert!(matches!(error.missing.first(), Some(Question::Service { .. })), "{error:?}");
}

#[test]
fn templates_are_send_and_sync() {
    fn is_shared<T: Send + Sync>() {}
    is_shared::<Template>();
}
