//! Evaluates pipelines, commands and field accesses.

use std::sync::Arc;

use super::super::functions::{Function, Run, methods};
use super::super::syntax::Number;
use super::super::syntax::nodes::{Command, Operand, Pipe, Term};
use super::super::syntax::quote::quote;
use super::super::value::{Key, Type, Value};
use super::arguments::fit;
use super::place::Place;
use super::{Step, Walk};

/// The arguments of a call.
#[derive(Clone, Copy)]
pub(super) struct Arguments<'t, 'v> {
    /// The operands written after the function name.
    pub(super) operands: &'t [Operand],
    /// The value piped in from the previous command.
    pub(super) last: Option<&'v Value>,
}

impl Arguments<'_, '_> {
    const NOTHING: Self = Self { operands: &[], last: None };

    fn count(self) -> usize {
        self.operands.len() + usize::from(self.last.is_some())
    }
}

impl<'t> Walk<'t, '_> {
    /// Evaluates a pipeline and assigns its variables.
    pub(super) fn pipeline(&mut self, dot: &Value, pipe: &'t Pipe) -> Step<Value> {
        self.place = Place::Pipe(pipe);
        self.session.enter()?;
        let mut value = Value::Nothing;
        for (position, command) in pipe.commands.iter().enumerate() {
            let last = (position > 0).then_some(&value);
            value = self.command(dot, command, last)?.unwrapped();
        }
        self.session.leave();
        for name in &pipe.variables {
            if !pipe.assigns {
                self.variables.push((name, value.clone()));
            } else if !self.set(name, value.clone()) {
                return Err(format!("undefined variable: {name}"));
            }
        }
        Ok(value)
    }

    fn command(&mut self, dot: &Value, command: &'t Command, last: Option<&Value>) -> Step<Value> {
        let Some((first, operands)) = command.operands.split_first() else { return Ok(Value::Nothing) };
        let given = Arguments { operands, last };
        match &first.term {
            Term::Field(_) | Term::Chain(..) | Term::Variable(..) => return self.operand(dot, first, given),
            Term::Function(function) => {
                self.place = Place::Operand(first);
                return self.call(dot, function, Place::Command(command), None, given);
            }
            Term::Pipe(pipe) => {
                without_arguments(first, given)?;
                return self.pipeline(dot, pipe);
            }
            _ => self.place = Place::Operand(first),
        }
        without_arguments(first, given)?;
        match &first.term {
            Term::Dot => Ok(dot.clone()),
            Term::Bool(value) => Ok(Value::Bool(*value)),
            Term::Number(number) => constant(number),
            Term::Text { text, .. } => Ok(Value::Text(text.clone())),
            _ => Err("nil is not a command".to_owned()),
        }
    }

    /// Evaluates a field, variable, function or chain.
    pub(super) fn operand(
        &mut self,
        dot: &Value,
        operand: &'t Operand,
        given: Arguments<'t, '_>,
    ) -> Step<Value> {
        self.place = Place::Operand(operand);
        match &operand.term {
            Term::Field(fields) => self.fields(dot, dot.clone(), fields, operand, given),
            Term::Variable(name, fields) => {
                let variable = self.variables.iter().rev().find(|(known, _)| known == name);
                let value = variable.map_or_default(|(_, value)| value.clone());
                if fields.is_empty() {
                    without_arguments(operand, given)?;
                    return Ok(value);
                }
                self.fields(dot, value, fields, operand, given)
            }
            Term::Chain(inner, fields) => {
                let value = match &inner.term {
                    Term::Pipe(pipe) => self.pipeline(dot, pipe)?,
                    _ => self.operand(dot, inner, Arguments::NOTHING)?,
                };
                self.fields(dot, value, fields, operand, given)
            }
            Term::Function(function) => self.call(dot, function, Place::Operand(operand), None, given),
            Term::Pipe(pipe) => self.pipeline(dot, pipe),
            _ => Ok(Value::Nothing),
        }
    }

    /// Evaluates `receiver.a.b.c`. Only the last element can be a method with arguments.
    fn fields(
        &mut self,
        dot: &Value,
        mut receiver: Value,
        fields: &'t [String],
        node: &'t Operand,
        given: Arguments<'t, '_>,
    ) -> Step<Value> {
        for (position, field) in fields.iter().enumerate() {
            let given = if position + 1 == fields.len() { given } else { Arguments::NOTHING };
            receiver = self.field(dot, receiver, field, node, given)?;
        }
        Ok(receiver)
    }

    fn field(
        &mut self,
        dot: &Value,
        receiver: Value,
        name: &'t str,
        node: &'t Operand,
        given: Arguments<'t, '_>,
    ) -> Step<Value> {
        let Some(of) = receiver.of() else {
            if self.source.options.error_on_missing_key {
                return Err(format!("nil data; no entry for key {}", quote(name.as_bytes())));
            }
            return Ok(Value::Nothing);
        };
        if let Some(method) = methods::find(of, name) {
            return self.call(dot, method, Place::Operand(node), Some(receiver), given);
        }
        let has_arguments = given.count() > 0;
        match receiver {
            Value::Nil => return Err(format!("nil pointer evaluating {of}.{name}")),
            Value::NilPointer(schema) if schema.position(name).is_some() => {
                return Err(format!("nil pointer evaluating {of}.{name}"));
            }
            Value::Struct(record) | Value::Pointer(record) => {
                if let Some(value) = record.get(name) {
                    if has_arguments {
                        return Err(format!("{name} has arguments but cannot be invoked as function"));
                    }
                    return Ok(value.clone());
                }
            }
            Value::Map(map) if matches!(map.key_type(), Type::String | Type::Any) => {
                if has_arguments {
                    return Err(format!("{name} is not a method but has arguments"));
                }
                return match map.get(&Key::Text(name.into())) {
                    Some(value) => Ok(value),
                    None if self.source.options.error_on_missing_key => {
                        Err(format!("map has no entry for key {}", quote(name.as_bytes())))
                    }
                    None => Ok(Value::zero(of.element())),
                };
            }
            _ => {}
        }
        Err(format!("can't evaluate field {name} in type {of}"))
    }

    /// Calls a function, or a method of `receiver`. If the function itself fails, the error points to `caller`.
    pub(super) fn call(
        &mut self,
        dot: &Value,
        function: &'static Function,
        caller: Place<'t>,
        receiver: Option<Value>,
        given: Arguments<'t, '_>,
    ) -> Step<Value> {
        let name = function.name;
        let takes = &function.takes[usize::from(receiver.is_some())..];
        let count = given.count();
        if function.rest.is_some() && count < takes.len() {
            let wanted = takes.len();
            return Err(format!("wrong number of args for {name}: want at least {wanted} got {count}"));
        }
        if function.rest.is_none() && count != takes.len() {
            return Err(format!("wrong number of args for {name}: want {} got {count}", takes.len()));
        }
        let of = |position: usize| takes.get(position).copied().or(function.rest).unwrap_or(Type::Any);
        if let Run::And | Run::Or = function.run {
            return self.decide(dot, matches!(function.run, Run::Or), given);
        }
        let mut values = Vec::with_capacity(count + 1);
        values.extend(receiver);
        for (position, operand) in given.operands.iter().enumerate() {
            values.push(self.argument(dot, of(position), operand)?);
        }
        if let Some(last) = given.last {
            values.push(fit(last.clone(), of(given.operands.len()))?);
        }
        self.session.call(function, &values).map_err(|reason| {
            self.place = caller;
            format!("error calling {name}: {reason}")
        })
    }

    /// Evaluates `and` or `or`: returns the first value that short-circuits, or else the last one.
    fn decide(&mut self, dot: &Value, decides: bool, given: Arguments<'t, '_>) -> Step<Value> {
        let mut value = Value::Nothing;
        for operand in given.operands {
            value = self.argument(dot, Type::Reflect, operand)?;
            if value.is_true() == decides {
                return Ok(value);
            }
        }
        Ok(given.last.cloned().unwrap_or(value))
    }
}

fn without_arguments(first: &Operand, given: Arguments<'_, '_>) -> Step<()> {
    if given.count() == 0 {
        return Ok(());
    }
    Err(format!("can't give argument to non-function {}", first.term))
}

/// Converts a number literal that has no expected type. Its spelling determines whether it is an integer or a
/// float.
pub(super) fn constant(number: &Number) -> Step<Value> {
    match (number.float.filter(|_| number.is_float()), number.int) {
        (Some(float), _) => Ok(Value::Float(float)),
        (None, Some(int)) => Ok(Value::Int(int)),
        (None, None) => Err(format!("{} overflows int", number.text)),
    }
}

/// Converts between a struct and a pointer to it, which are interchangeable as arguments.
pub(super) fn other_side(value: &Value) -> Option<Value> {
    match value {
        Value::Pointer(record) => Some(Value::Struct(Arc::clone(record))),
        Value::Struct(record) => Some(Value::Pointer(Arc::clone(record))),
        _ => None,
    }
}
