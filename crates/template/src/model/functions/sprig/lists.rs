//! Sprig list functions.

use super::super::super::run::Session;
use super::super::super::value::numbers::int;
use super::super::super::value::types::{INTS, LIST};
use super::super::super::value::{List, Type, Value};
use super::super::{Function, Outcome, fixed, open};
use super::{ANY, INT, int_of, items, size};

pub(super) const FUNCTIONS: &[Function] = &[
    open("sprig_list", &[], ANY, |_, values| Ok(list(values.iter().cloned()))),
    open("sprig_tuple", &[], ANY, |_, values| Ok(list(values.iter().cloned()))),
    fixed("sprig_first", &[ANY], |_, values| {
        Ok(of(&values[0], "find first on")?.first().cloned().unwrap_or(Value::Nil))
    }),
    fixed("sprig_last", &[ANY], |_, values| {
        Ok(of(&values[0], "find last on")?.last().cloned().unwrap_or(Value::Nil))
    }),
    fixed("sprig_rest", &[ANY], |_, values| {
        Ok(match of(&values[0], "find rest on")? {
            [] => Value::List(List::nil(LIST)),
            [_, rest @ ..] => list(rest.iter().cloned()),
        })
    }),
    fixed("sprig_initial", &[ANY], |_, values| {
        Ok(match of(&values[0], "find initial on")? {
            [] => Value::List(List::nil(LIST)),
            [initial @ .., _] => list(initial.iter().cloned()),
        })
    }),
    fixed("sprig_append", &[ANY, ANY], append),
    fixed("sprig_push", &[ANY, ANY], append),
    fixed("sprig_prepend", &[ANY, ANY], |_, values| {
        let rest = of(&values[0], "prepend on")?.iter();
        Ok(list(std::iter::once(&values[1]).chain(rest).cloned()))
    }),
    open("sprig_concat", &[], ANY, |_, values| {
        let lists = values.iter().map(|one| of(one, "concat")).collect::<Result<Vec<_>, _>>()?;
        Ok(list(lists.concat()))
    }),
    fixed("sprig_reverse", &[ANY], |_, values| {
        Ok(list(of(&values[0], "find reverse on")?.iter().rev().cloned()))
    }),
    fixed("sprig_uniq", &[ANY], |_, values| {
        let mut unique: Vec<Value> = Vec::new();
        for item in of(&values[0], "find uniq on")? {
            if !unique.contains(item) {
                unique.push(item.clone());
            }
        }
        Ok(list(unique))
    }),
    open("sprig_without", &[ANY], ANY, |_, values| {
        let kept = of(&values[0], "find without on")?.iter().filter(|item| !values[1..].contains(item));
        Ok(list(kept.cloned()))
    }),
    fixed("sprig_has", &[ANY, ANY], |_, values| {
        if values[1].is_nil() {
            return Ok(Value::Bool(false));
        }
        Ok(Value::Bool(of(&values[1], "find has on")?.contains(&values[0])))
    }),
    fixed("sprig_compact", &[ANY], |_, values| {
        Ok(list(of(&values[0], "compact on")?.iter().filter(|item| item.is_true()).cloned()))
    }),
    open("sprig_slice", &[ANY], ANY, |_, values| {
        let all = of(&values[0], "slice")?;
        if all.is_empty() {
            return Ok(Value::Nil);
        }
        let start = values.get(1).map_or(0, int_of);
        let end = values.get(2).map_or(int(all.len()), int_of);
        let bounds = usize::try_from(start).ok().zip(usize::try_from(end).ok());
        let part = bounds.and_then(|(start, end)| all.get(start..end));
        let part =
            part.ok_or_else(|| format!("reflect.Value.Slice: slice index out of bounds [{start}:{end}]"))?;
        Ok(Value::List(List::new(values[0].of().unwrap_or(LIST), part.iter().cloned())))
    }),
    fixed("sprig_chunk", &[INT, ANY], |_, values| {
        const OF: Type = Type::List(&LIST);
        let all = of(&values[1], "chunk")?;
        if size(&values[0]) == 0 {
            return Err("runtime error: integer divide by zero".to_owned());
        }
        let chunks = all.chunks(size(&values[0])).map(|chunk| list(chunk.iter().cloned()));
        Ok(Value::List(List::new(OF, chunks)))
    }),
    fixed("sprig_until", &[INT], |session, values| {
        let end = values[0].as_int().unwrap_or_default();
        steps(session, 0, end, if end < 0 { -1 } else { 1 }).map(ints)
    }),
    fixed("sprig_untilStep", &[INT, INT, INT], |session, values| {
        steps(session, int_of(&values[0]), int_of(&values[1]), int_of(&values[2])).map(ints)
    }),
    open("sprig_seq", &[], INT, |session, values| {
        let numbers: Vec<i64> = values.iter().map(int_of).collect();
        let (start, step, last) = match numbers[..] {
            [last] => (1, if last < 1 { -1 } else { 1 }, last),
            [start, last] => (start, if last < start { -1 } else { 1 }, last),
            [start, step, last] if (last < start) == (step < 0) => (start, step, last),
            _ => return Ok("".into()),
        };
        let numbers = steps(session, start, last.saturating_add(step.signum()), step)?;
        Ok(numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(" ").into())
    }),
];

fn list(items: impl IntoIterator<Item = Value>) -> Value {
    Value::list(items.into_iter().map(Value::wrapped))
}

/// Returns the elements of a list. `doing` names the operation in the error message.
fn of<'a>(value: &'a Value, doing: &str) -> Result<&'a [Value], String> {
    items(value).ok_or_else(|| {
        let kind = value.of().map_or("invalid", Type::kind_name);
        format!("Cannot {doing} type {kind}")
    })
}

fn append(_: &mut super::super::Session<'_>, values: &[Value]) -> Outcome {
    let all = of(&values[0], "push on")?.iter();
    Ok(list(all.chain(std::iter::once(&values[1])).cloned()))
}

fn ints(numbers: Vec<i64>) -> Value {
    Value::List(List::new(INTS, numbers.into_iter().map(Value::Int)))
}

/// Returns the numbers from `start` towards `end` (exclusive) in increments of `step`.
fn steps(session: &mut Session<'_>, start: i64, end: i64, step: i64) -> Result<Vec<i64>, String> {
    if step == 0 || (step < 0) != (end < start) {
        return Ok(Vec::new());
    }
    let count = start.abs_diff(end).div_ceil(step.unsigned_abs());
    session.count_numbers(count)?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    session.check_size(count.saturating_mul(size_of::<Value>()))?;
    let mut numbers = Vec::with_capacity(count);
    let mut next = start;
    for _ in 0..count {
        numbers.push(next);
        next = next.saturating_add(step);
    }
    Ok(numbers)
}
