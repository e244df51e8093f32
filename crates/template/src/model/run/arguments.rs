//! Converts arguments to the parameter types of a function.

use super::super::syntax::nodes::{Operand, Term};
use super::super::value::{Kind, Type, Value};
use super::evaluate::{Arguments, constant, other_side};
use super::place::Place;
use super::{Step, Walk};

impl<'t> Walk<'t, '_> {
    /// Evaluates an operand for a parameter of type `of`.
    pub(super) fn argument(&mut self, dot: &Value, of: Type, operand: &'t Operand) -> Step<Value> {
        self.place = Place::Operand(operand);
        let nothing = Arguments { operands: &[], last: None };
        match &operand.term {
            Term::Dot => fit(dot.clone(), of),
            Term::Nil if of.can_be_nil() => Ok(Value::zero(of)),
            Term::Nil => Err(format!("cannot assign nil to {of}")),
            Term::Field(_) | Term::Variable(..) | Term::Function(_) | Term::Chain(..) | Term::Pipe(_) => {
                let value = self.operand(dot, operand, nothing)?;
                fit(value, of)
            }
            Term::Bool(_) | Term::Number(_) | Term::Text { .. } => literal(&operand.term, of),
        }
    }
}

/// Checks that `value` is assignable to the type `of`, converting nil and pointers as Go does.
pub(crate) fn fit(value: Value, of: Type) -> Step<Value> {
    let Some(own) = value.of() else {
        if of == Type::Reflect {
            return Ok(value);
        }
        if of.can_be_nil() {
            return Ok(Value::zero(of));
        }
        return Err(format!("invalid value; expected {of}"));
    };
    if own.fits(of) {
        return Ok(value);
    }
    match other_side(&value) {
        Some(other) if other.of().is_some_and(|own| own.fits(of)) => Ok(other),
        _ => Err(format!("wrong type for value; expected {of}; got {own}")),
    }
}

/// Converts a literal to a value of type `of`.
fn literal(term: &Term, of: Type) -> Step<Value> {
    let (wanted, value) = match of.kind() {
        Kind::Interface => ("value", any(term)?),
        Kind::Struct if of == Type::Reflect => ("value", any(term)?),
        Kind::Bool => ("bool", if let Term::Bool(value) = term { Some(Value::Bool(*value)) } else { None }),
        Kind::String => (
            "string",
            if let Term::Text { text, .. } = term { Some(Value::Text(text.clone())) } else { None },
        ),
        Kind::Int => {
            let int = if let Term::Number(number) = term { number.int } else { None };
            ("integer", int.map(if of == Type::Int64 { Value::Int64 } else { Value::Int }))
        }
        Kind::Uint => {
            let uint = if let Term::Number(number) = term { number.uint } else { None };
            ("unsigned integer", uint.map(Value::Uint64))
        }
        Kind::Float => {
            let float = if let Term::Number(number) = term { number.float } else { None };
            ("float", float.map(Value::Float))
        }
        _ => return Err(format!("can't handle {term} for arg of type {of}")),
    };
    value.ok_or_else(|| format!("expected {wanted}; found {term}"))
}

fn any(term: &Term) -> Step<Option<Value>> {
    Ok(match term {
        Term::Bool(value) => Some(Value::Bool(*value)),
        Term::Text { text, .. } => Some(Value::Text(text.clone())),
        Term::Number(number) => Some(constant(number)?),
        _ => None,
    })
}
