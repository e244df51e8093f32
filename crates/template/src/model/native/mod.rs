//! Tera templates, with the same functions as Go templates.
//!
//! Tera keeps registered functions for the lifetime of the template, so they cannot borrow the caller's
//! facts. They read from a [`FactsCache`] instead, which records cache misses. The misses are then resolved from
//! the facts, and the template is run again.

mod call;
mod memory;
mod values;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tera::{Context, Delimiters, ErrorKind, Tera};

use self::memory::FactsCache;
use self::values::Conversions;
use super::error::LIMIT_ADVICE;
use super::functions::{self, Patterns};
use super::{Answer, Facts, Options, Phase, Rendered, TemplateError};

/// A parsed Tera template and the state that its functions need.
#[derive(Debug)]
pub(super) struct Engine {
    tera: Tera,
    name: String,
    shared: Arc<Shared>,
    /// Serializes renders, because the functions share their state.
    turn: Mutex<()>,
}

/// State shared by the registered functions.
#[derive(Debug)]
struct Shared {
    options: Options,
    template_text: String,
    memory: FactsCache,
    state: Mutex<State>,
}

/// State accumulated during one pass.
#[derive(Debug, Default)]
struct State {
    result: Rendered,
    patterns: Patterns,
    unusual_results: Vec<Arc<Answer>>,
    steps: u64,
    seen: Conversions,
}

impl Engine {
    pub(super) fn parse(name: &str, text: &[u8], options: &Options) -> Result<Self, TemplateError> {
        let fault = |(line, column): (usize, usize), message: String| TemplateError {
            phase: Phase::Parse,
            file: name.to_owned(),
            line,
            column,
            context: String::new(),
            message,
            missing: BTreeSet::new(),
        };
        let text = std::str::from_utf8(text).map_err(|error| {
            fault(
                super::error::position(text, error.valid_up_to()),
                "the template is not valid UTF-8".to_owned(),
            )
        })?;
        let shared = Shared {
            options: options.clone(),
            template_text: text.to_owned(),
            memory: FactsCache::default(),
            state: Mutex::default(),
        };
        let shared = Arc::new(shared);
        let mut tera = Tera::new();
        tera.autoescape_on(Vec::<&str>::new());
        for function in functions::all().filter(|function| text.contains(function.name)) {
            call::register(&mut tera, function, &shared);
        }
        let own = [&options.left_delimiter, &options.right_delimiter];
        if let Some(wrong) = own.into_iter().find(|own| !own.is_empty() && own.len() != 2) {
            return Err(fault(
                (1, 1),
                format!("Tera delimiters must be two characters long, but got {wrong:?}"),
            ));
        }
        let or = |own: &str, usual: &'static str| -> Cow<'static, str> {
            if own.is_empty() { usual.into() } else { own.to_owned().into() }
        };
        let delimiters = Delimiters {
            variable_start: or(&options.left_delimiter, "{{"),
            variable_end: or(&options.right_delimiter, "}}"),
            ..Delimiters::default()
        };
        tera.set_delimiters(delimiters).and_then(|()| tera.add_raw_template(name, text)).map_err(
            |error| {
                let (place, message) = explained(&error, name);
                fault(place, message)
            },
        )?;
        Ok(Self { tera, name: name.to_owned(), shared, turn: Mutex::default() })
    }

    pub(super) fn render(&self, facts: &dyn Facts) -> Result<Rendered, TemplateError> {
        let _turn = self.turn.lock();
        self.shared.memory.begin(facts);
        loop {
            *self.shared.state.lock() = State::default();
            self.shared.memory.rewind();
            let outcome = self.tera.render(&self.name, &Context::new());
            if self.shared.memory.learn(facts) {
                continue;
            }
            let result = std::mem::take(&mut *self.shared.state.lock()).result;
            return match outcome {
                Ok(text) => Ok(Rendered { text: text.into_bytes(), ..result }),
                Err(error) => {
                    let ((line, column), mut message) = explained(&error, &self.name);
                    // Tera's built-in `range` has a limit of its own.
                    if message.contains("`range` would produce") {
                        message.push_str(LIMIT_ADVICE);
                    }
                    let file = self.name.clone();
                    let (context, missing) = (String::new(), result.missing);
                    Err(TemplateError {
                        phase: Phase::Execute,
                        file,
                        line,
                        column,
                        context,
                        message,
                        missing,
                    })
                }
            };
        }
    }
}

/// Extracts the 1-based line and column and the message from a Tera error.
fn explained(error: &tera::Error, name: &str) -> ((usize, usize), String) {
    if let ErrorKind::SyntaxError(report) | ErrorKind::RenderingError(report) = error.kind() {
        let span = report.span();
        return ((span.start_line, span.start_col + 1), report.message().to_owned());
    }
    // Unknown functions are only reported as formatted text: `error: MESSAGE`, then `--> NAME:LINE:COLUMN`.
    let text = error.to_string();
    let place = text.split_once(&format!("--> {name}:")).and_then(|(_, behind)| {
        let mut numbers = behind.split([':', '\n']).map(|number| number.trim().parse().ok());
        Some((numbers.next()??, numbers.next()??))
    });
    let message = text.lines().find_map(|line| line.strip_prefix("error: ")).filter(|_| place.is_some());
    (place.unwrap_or((1, 1)), message.unwrap_or(&text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::tests::World;
    use super::super::{Language, Options, Template, TemplateError};

    fn render(text: &str) -> Result<String, TemplateError> {
        let options = Options { language: Language::Tera, ..Options::default() };
        let rendered = World::new().fill(&Template::parse("in.tera", text, &options)?)?;
        Ok(String::from_utf8(rendered.text).unwrap())
    }

    #[test]
    fn functions_work_with_named_arguments_and_as_filters() {
        for (text, want) in [
            (r#"{{ env(name="ORACLE_NAME") }}"#, "oracle"),
            (r#"{{ envOrDefault(name="NOT_SET", default="x") }}"#, "x"),
            (r#"{{ "a-b" | replaceAll(old="-", new="+") }}"#, "a+b"),
            (r#"{{ sprig_trunc(args=[2, "abc"]) }}{{ "abc" | sprig_trunc(args=[-1]) }}"#, "abc"),
            (r#"{{ '{"port": 80}' | parseJSON | get(key="port") }}"#, "80"),
            (r#"{{ plugin(program="echo", args=["a", "b"]) }}"#, "a b"),
            (r#"{{ timestamp(layout="2006") }}"#, "2024"),
            (r#"{{ keyOrDefault(path="no/such", default="<&>") }}"#, "<&>"),
        ] {
            assert_eq!(render(text).unwrap(), want, "{text}");
        }
    }

    #[test]
    fn catalog_functions_return_the_same_structs_as_in_go_templates() {
        let text = "{% for one in service(name=\"web\") %}{{ one.Name }} {{ one.Port }}\n{% endfor %}";
        let lines = render(text).unwrap();
        assert!(lines.lines().count() > 1 && lines.lines().all(|line| line.starts_with("web ")), "{lines}");
        let go = Template::parse(
            "in.ctmpl",
            r#"{{ range service "web" }}{{ toJSON . }}{{ end }}"#,
            &Options::default(),
        );
        let go = World::new().fill(&go.unwrap()).unwrap().text;
        let own = render(r#"{% for one in service(name="web") %}{{ one | toJSON }}{% endfor %}"#).unwrap();
        assert_eq!(own.as_bytes(), go);
        let tags =
            r#"{% for tag, all in service(name="web") | byTag %}{{ tag }} {{ all | length }} {% endfor %}"#;
        assert_ne!(render(tags).unwrap(), "");
    }

    #[test]
    fn uses_the_configured_delimiters() {
        let options = |left: &str, right: &str| Options {
            language: Language::Tera,
            left_delimiter: left.to_owned(),
            right_delimiter: right.to_owned(),
            ..Options::default()
        };
        let template =
            Template::parse("a", r#"{{ << env(name="ORACLE_NAME") >> }}"#, &options("<<", ">>")).unwrap();
        assert_eq!(World::new().fill(&template).unwrap().text, b"{{ oracle }}");
        let error = Template::parse("a", "", &options("<<<", ">>")).unwrap_err().to_string();
        assert_eq!(error, r#"a:1:1: Tera delimiters must be two characters long, but got "<<<""#);
    }

    #[test]
    fn errors_include_the_position_and_the_function() {
        for (text, want) in [
            ("\n {{ nothing() }}", "in.tera:2:5: Unknown function `nothing`"),
            ("\n{% if %}", "in.tera:2:"),
            (
                "a\n{{ mustEnv(name=\"NOT_SET\") }}",
                "in.tera:2:4: error calling mustEnv: required environment variable",
            ),
            (
                "{{ key(nam=\"a\") }}",
                "in.tera:1:4: error calling key: unknown argument `nam`; the arguments are `path`",
            ),
            (
                "{{ keyOrDefault(path=\"a\") }}",
                "in.tera:1:4: error calling keyOrDefault: expected 2 arguments, got 1",
            ),
            (
                "{{ key(path=[1]) }}",
                "in.tera:1:4: error calling key: wrong type for value; expected string; got",
            ),
        ] {
            let error = render(text).unwrap_err().to_string();
            assert!(error.starts_with(want), "{error}");
        }
    }
}
