//! The syntax tree of a Go template. Nodes display as they do in Go's error messages.

use std::fmt;

use super::super::functions::Function;
use super::super::value::Text;
use super::number::Number;
use super::quote::quote;

/// The body of a template or a branch.
pub(crate) type List = Vec<Node>;

/// Literal text or an action.
#[derive(Debug)]
pub(crate) enum Node {
    Text(Text),
    /// `{{ pipeline }}`: printed, unless it declares variables.
    Action(Pipe),
    /// `if` and `with`.
    Branch(Branch),
    Range(Box<Range>),
    Template(Call),
    Break,
    Continue,
}

/// `if … else if … else …`, or the same chain using `with`.
#[derive(Debug)]
pub(crate) struct Branch {
    /// `with`: the value becomes the dot.
    pub(crate) sets_dot: bool,
    pub(crate) arms: Vec<Arm>,
    pub(crate) otherwise: List,
}

#[derive(Debug)]
pub(crate) struct Arm {
    pub(crate) condition: Pipe,
    pub(crate) body: List,
}

#[derive(Debug)]
pub(crate) struct Range {
    pub(crate) pipe: Pipe,
    pub(crate) body: List,
    pub(crate) otherwise: List,
}

/// `{{ template "name" pipeline }}`.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) at: usize,
    pub(crate) name: Text,
    pub(crate) pipe: Option<Pipe>,
}

/// `$a, $b := command | command`.
#[derive(Debug)]
pub(crate) struct Pipe {
    pub(crate) at: usize,
    pub(crate) variables: Vec<String>,
    /// Whether the operator is `=` rather than `:=`.
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command>,
}

/// Operands between two `|`.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) at: usize,
    pub(crate) operands: Vec<Operand>,
}

/// A value or a function call, with its byte offset in the source.
#[derive(Debug)]
pub(crate) struct Operand {
    pub(crate) at: usize,
    pub(crate) term: Term,
}

#[derive(Debug)]
pub(crate) enum Term {
    Dot,
    Nil,
    Bool(bool),
    Number(Number),
    Text {
        quoted: Text,
        text: Text,
    },
    /// `.Node.Address`.
    Field(Vec<String>),
    /// `$x.Node.Address`.
    Variable(String, Vec<String>),
    Function(&'static Function),
    Pipe(Box<Pipe>),
    /// `(pipeline).Node.Address`.
    Chain(Box<Operand>, Vec<String>),
}

struct Fields<'a>(&'a [String]);

impl fmt::Display for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|field| write!(f, ".{field}"))
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dot => f.write_str("."),
            Self::Nil => f.write_str("nil"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(number) => f.write_str(&number.text),
            Self::Text { quoted, .. } => f.write_str(&quoted.lossy()),
            Self::Field(fields) => write!(f, "{}", Fields(fields)),
            Self::Variable(name, fields) => write!(f, "{name}{}", Fields(fields)),
            Self::Function(function) => f.write_str(function.name),
            Self::Pipe(pipe) => write!(f, "{pipe}"),
            Self::Chain(inner, fields) => match &inner.term {
                Self::Pipe(pipe) => write!(f, "({pipe}){}", Fields(fields)),
                other => write!(f, "{other}{}", Fields(fields)),
            },
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, operand) in self.operands.iter().enumerate() {
            if position > 0 {
                f.write_str(" ")?;
            }
            match &operand.term {
                Term::Pipe(pipe) => write!(f, "({pipe})")?,
                other => write!(f, "{other}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            let sign = if self.assigns { "=" } else { ":=" };
            write!(f, "{} {sign} ", self.variables.join(", "))?;
        }
        for (position, command) in self.commands.iter().enumerate() {
            write!(f, "{}{command}", if position > 0 { " | " } else { "" })?;
        }
        Ok(())
    }
}

/// Omits the delimiters, which depend on the template's options.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "template {}", quote(&self.name))?;
        self.pipe.iter().try_for_each(|pipe| write!(f, " {pipe}"))
    }
}
