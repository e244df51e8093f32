//! Template functions that access things other than the catalog: the environment, files, plugins and named
//! templates.

use corediscover_base::address::template;

use super::super::value::numbers::signed;
use super::super::value::{Channel, Type, Value};
use super::super::{FileToWrite, Question, address};
use super::{Function, Outcome, fixed, open};

const STRING: Type = Type::String;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("env", &[STRING], |session, values| {
        Ok(session.facts.env(&text(&values[0])).unwrap_or_default().into())
    }),
    fixed("mustEnv", &[STRING], |session, values| {
        let name = text(&values[0]);
        let value = session.facts.env(&name).filter(|value| !value.is_empty());
        value.map(Value::from).ok_or_else(|| format!("required environment variable {name} is empty"))
    }),
    fixed("envOrDefault", &[STRING, STRING], |session, values| {
        Ok(session.facts.env(&text(&values[0])).map_or_else(|| values[1].clone(), Value::from))
    }),
    fixed("file", &[STRING], |session, values| {
        let path = text(&values[0]);
        if path.is_empty() {
            return Ok("".into());
        }
        let answer = session.lookup(Question::File { path, sandbox: session.options.sandbox_path.clone() });
        Ok(answer.map_or_else(|| "".into(), |answer| answer.value().clone()))
    }),
    open("plugin", &[STRING], STRING, |session, values| {
        let program = text(&values[0]);
        if program.is_empty() {
            return Ok("".into());
        }
        let arguments = values[1..].iter().map(|argument| text(argument).trim().to_owned());
        let arguments: Vec<String> = arguments.filter(|argument| !argument.is_empty()).collect();
        let output = session.facts.plugin(&program, &arguments)?;
        Ok(super::text::trim_space(&output).into())
    }),
    open("writeToFile", &[STRING, STRING, STRING, STRING], STRING, write_to_file),
    open("sockaddr", &[], STRING, |session, values| {
        let words: Vec<String> = values.iter().map(text).collect();
        let facts: address::Facts = session.facts.addresses()?;
        let expanded = template::expand(&format!("{{{{ {} }}}}", words.join(" ")), &facts);
        expanded.map(Value::from).map_err(|error| error.to_string())
    }),
    open("executeTemplate", &[STRING], Type::Any, |session, values| match values {
        [name] => session.execute(name, Value::Nothing),
        [name, dot] => session.execute(name, dot.clone().unwrapped()),
        _ => {
            let count = values.len();
            Err(format!("executeTemplate: wrong number of arguments, expected 1 or 2, but got {count}"))
        }
    }),
    open("loop", &[], Type::Any, |session, values| {
        let (start, end) = match values {
            [end] => (0, number(end)?),
            [start, end] => (number(start)?, number(end)?),
            _ => {
                let count = values.len();
                return Err(format!("loop: wrong number of arguments, expected 1 or 2, but got {count}"));
            }
        };
        session.count_numbers(end.max(start).abs_diff(start))?;
        Ok(Value::Channel(Channel::new(start, end).into()))
    }),
];

fn text(value: &Value) -> String {
    match value {
        Value::Text(text) => text.lossy().into_owned(),
        _ => String::new(),
    }
}

/// Converts an argument of `loop` to an integer.
fn number(value: &Value) -> Result<i64, String> {
    if let Value::Text(text) = value {
        let text = text.lossy();
        let shown = super::super::syntax::quote::quote(text.as_bytes());
        return match text.parse() {
            Ok(number) => Ok(number),
            Err(_) if text.is_empty() => Ok(0),
            Err(_) => Err(format!("parseInt: strconv.ParseInt: parsing {shown}: invalid syntax")),
        };
    }
    let number = value.as_int().or_else(|| value.as_uint().map(signed));
    number.ok_or_else(|| format!("loop: bad argument type: {}", value.type_name()))
}

fn write_to_file(session: &mut super::Session<'_>, values: &[Value]) -> Outcome {
    let [path, user, group, mode, options @ .., content] = values else {
        return Err("writeToFile: the content to write is missing".to_owned());
    };
    let options = options.first().map_or_default(text);
    let mode = text(mode);
    let permissions = u32::from_str_radix(&mode, 8);
    let Value::Text(content) = content else { return Ok("".into()) };
    let mut content = content.to_vec();
    if options.contains("newline") {
        content.push(b'\n');
    }
    session.result.files.push(FileToWrite {
        path: text(path),
        user: text(user),
        group: text(group),
        mode: permissions.map_err(|_| format!("strconv.ParseUint: parsing {mode:?}: invalid syntax"))?,
        append: options.contains("append"),
        text: content,
    });
    Ok("".into())
}
