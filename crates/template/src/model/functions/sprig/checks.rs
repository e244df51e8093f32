//! Sprig functions for default values, type inspection and JSON.

use super::super::super::value::types::MAP;
use super::super::super::value::{Type, Value};
use super::super::json::{self, Style};
use super::super::{Function, fixed, open};
use super::{ANY, STRING, text_of};

const PRETTY: Style = Style { pretty: true, ..Style::ESCAPED };

pub(super) const FUNCTIONS: &[Function] = &[
    open("sprig_default", &[ANY], ANY, |_, values| {
        let given = values.get(1).filter(|given| given.is_true());
        Ok(given.unwrap_or(&values[0]).clone())
    }),
    fixed("sprig_empty", &[ANY], |_, values| Ok(Value::Bool(!values[0].is_true()))),
    open("sprig_coalesce", &[], ANY, |_, values| {
        Ok(values.iter().find(|value| value.is_true()).cloned().unwrap_or(Value::Nil))
    }),
    open("sprig_all", &[], ANY, |_, values| Ok(Value::Bool(values.iter().all(Value::is_true)))),
    open("sprig_any", &[], ANY, |_, values| Ok(Value::Bool(values.iter().any(Value::is_true)))),
    fixed("sprig_ternary", &[ANY, ANY, Type::Bool], |_, values| {
        Ok(values[usize::from(!values[2].is_true())].clone())
    }),
    fixed("sprig_fail", &[STRING], |_, values| Err(text_of(&values[0]).lossy().into_owned())),
    fixed("sprig_typeOf", &[ANY], |_, values| Ok(values[0].type_name().into())),
    fixed("sprig_typeIs", &[STRING, ANY], |_, values| {
        Ok(Value::Bool(values[1].type_name() == text_of(&values[0]).lossy()))
    }),
    fixed("sprig_typeIsLike", &[STRING, ANY], |_, values| {
        let (own, wanted) = (values[1].type_name(), text_of(&values[0]));
        Ok(Value::Bool(own == wanted.lossy() || own.strip_prefix('*') == Some(&wanted.lossy())))
    }),
    fixed("sprig_kindOf", &[ANY], |_, values| Ok(kind(&values[0]).into())),
    fixed("sprig_kindIs", &[STRING, ANY], |_, values| {
        Ok(Value::Bool(*kind(&values[1]) == *text_of(&values[0]).lossy()))
    }),
    fixed("sprig_deepEqual", &[ANY, ANY], |_, values| Ok(Value::Bool(values[0] == values[1]))),
    fixed("sprig_fromJson", &[STRING], |_, values| {
        Ok(json::parse(&text_of(&values[0])).unwrap_or(Value::Nil))
    }),
    fixed("sprig_mustFromJson", &[STRING], |_, values| json::parse(&text_of(&values[0]))),
    fixed("sprig_toJson", &[ANY], |_, values| Ok(written(&values[0], Style::ESCAPED))),
    fixed("sprig_toPrettyJson", &[ANY], |_, values| Ok(written(&values[0], PRETTY))),
    fixed("sprig_toRawJson", &[ANY], |_, values| Ok(written(&values[0], Style::PLAIN))),
    fixed("sprig_mustToJson", &[ANY], |_, values| json::write(&values[0], Style::ESCAPED).map(Value::from)),
    fixed("sprig_mustToPrettyJson", &[ANY], |_, values| json::write(&values[0], PRETTY).map(Value::from)),
    fixed("sprig_mustToRawJson", &[ANY], |_, values| json::write(&values[0], Style::PLAIN).map(Value::from)),
];

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Nothing | Value::Nil => "invalid",
        other => other.of().unwrap_or(MAP).kind_name(),
    }
}

fn written(value: &Value, style: Style) -> Value {
    json::write(value, style).unwrap_or_default().into()
}
