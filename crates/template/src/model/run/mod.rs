//! The interpreter for Go templates: walks the syntax tree and writes the output of each action.

mod arguments;
mod evaluate;
mod place;
mod session;

use std::sync::Arc;

pub(crate) use self::arguments::fit;
use self::place::Place;
pub(crate) use self::session::Session;
use super::print;
use super::syntax::Trees;
use super::syntax::nodes::{Branch, Call, List as Nodes, Node, Range};
use super::value::numbers::{int, signed};
use super::value::{Channel, List, Text, Value};
use super::{Options, Phase, TemplateError};

/// Maximum depth of nested template calls, as in Go. Exceeding it indicates infinite recursion.
const TEMPLATES_MAX: usize = 100_000;

/// A parsed template with its source text.
#[derive(Debug)]
pub(crate) struct Source {
    /// The name used in error messages.
    pub(crate) name: String,
    pub(crate) text: Vec<u8>,
    pub(crate) trees: Trees,
    pub(crate) warnings: Vec<String>,
    pub(crate) options: Options,
}

/// The result of an evaluation step, or an error message.
type Step<T> = Result<T, String>;

/// One level of the interpreter's explicit stack, which keeps nested actions off the native stack.
struct Frame<'t> {
    nodes: std::slice::Iter<'t, Node>,
    dot: Value,
    /// The number of variables in scope before this frame.
    variables: usize,
    then: Continuation<'t>,
}

/// The action to take after a frame's last node.
enum Continuation<'t> {
    Nothing,
    /// Start the next iteration of a loop.
    Loop(Loop<'t>),
    /// Return to the calling template, restoring its variables and name.
    Return(Vec<Variable<'t>>, &'t Text),
}

struct Loop<'t> {
    range: &'t Range,
    items: Items,
}

/// An iterator over the index and element pairs of a loop.
enum Items {
    List(List, usize),
    Map(std::vec::IntoIter<(Value, Value)>),
    Channel(Arc<Channel>, i64),
    Numbers(std::ops::Range<i64>),
}

type Variable<'t> = (&'t str, Value);

pub(crate) struct Walk<'t, 's> {
    source: &'t Source,
    session: &'s mut Session<'t>,
    text: Vec<u8>,
    frames: Vec<Frame<'t>>,
    variables: Vec<Variable<'t>>,
    /// The node being evaluated, for error messages.
    place: Place<'t>,
    template: &'t Text,
    /// The current depth of nested template calls.
    templates: usize,
}

impl Iterator for Items {
    type Item = (Value, Value);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::List(list, next) => {
                let element = list.items().get(*next)?.clone();
                *next += 1;
                Some((Value::Int(int(*next - 1)), element))
            }
            Self::Map(entries) => entries.next(),
            Self::Channel(channel, count) => {
                let element = channel.take()?;
                *count += 1;
                Some((Value::Int(*count - 1), Value::Int64(element)))
            }
            Self::Numbers(numbers) => numbers.next().map(|number| (Value::Int(number), Value::Int(number))),
        }
    }
}

/// Renders the main template of `source`.
pub(crate) fn text<'t>(source: &'t Source, session: &mut Session<'t>) -> Result<Vec<u8>, TemplateError> {
    let Some((name, tree)) = source.trees.get_key_value(&Text::default()) else { return Ok(Vec::new()) };
    Walk::new(source, session, name).run(tree, Value::Nothing).map_err(|error| *error)
}

impl<'t, 's> Walk<'t, 's> {
    pub(crate) fn new(source: &'t Source, session: &'s mut Session<'t>, template: &'t Text) -> Self {
        Self {
            source,
            session,
            text: Vec::new(),
            frames: Vec::new(),
            variables: Vec::new(),
            place: Place::Start,
            template,
            templates: 0,
        }
    }

    /// Executes `tree` and returns its output.
    pub(crate) fn run(mut self, tree: &'t Nodes, dot: Value) -> Result<Vec<u8>, Box<TemplateError>> {
        self.variables.push(("$", dot.clone()));
        self.enter(tree, dot, 0);
        match self.walk() {
            Ok(()) => Ok(self.text),
            Err(message) => Err(Box::new(self.error(message))),
        }
    }

    fn error(&self, message: String) -> TemplateError {
        let (line, column) = super::error::position(&self.source.text, self.place.at());
        TemplateError {
            phase: Phase::Execute,
            file: self.source.name.clone(),
            line,
            column,
            context: self.place.text(&self.source.options),
            message,
            missing: self.session.result.missing.clone(),
        }
    }

    /// Enters a branch. When it ends, variables declared in its condition or body go out of scope.
    fn enter(&mut self, nodes: &'t Nodes, dot: Value, variables: usize) {
        self.frames.push(Frame { nodes: nodes.iter(), dot, variables, then: Continuation::Nothing });
    }

    fn walk(&mut self) -> Step<()> {
        while let Some(frame) = self.frames.last_mut() {
            let node = frame.nodes.next();
            if let Some(Node::Text(text)) = node {
                self.text.extend_from_slice(text);
                continue;
            }
            self.session.count_steps(1)?;
            self.session.check_size(self.text.len())?;
            match node {
                Some(node) => {
                    let dot = frame.dot.clone();
                    self.step(node, dot)?;
                }
                None => self.leave(),
            }
        }
        Ok(())
    }

    fn step(&mut self, node: &'t Node, dot: Value) -> Step<()> {
        match node {
            Node::Text(_) => {}
            Node::Action(pipe) => {
                let value = self.pipeline(&dot, pipe)?;
                if pipe.variables.is_empty() {
                    self.place = Place::Action(pipe);
                    print::action(&mut self.text, &value).map_err(|of| {
                        format!("can't print {} of type {of}", self.place.text(&self.source.options))
                    })?;
                }
            }
            Node::Branch(branch) => self.branch(branch, dot)?,
            Node::Range(range) => self.range(range, dot)?,
            Node::Template(call) => self.call_template(call, &dot)?,
            Node::Break => {
                self.leave_to_loop();
                let ended = self.frames.pop();
                self.variables.truncate(ended.map_or(0, |frame| frame.variables));
            }
            Node::Continue => {
                self.leave_to_loop();
                self.leave();
            }
        }
        Ok(())
    }

    /// Leaves the branches inside the innermost loop.
    fn leave_to_loop(&mut self) {
        while self.frames.last().is_some_and(|frame| !matches!(frame.then, Continuation::Loop(_))) {
            self.frames.pop();
        }
    }

    /// Pops the current frame, or starts the next iteration if it is a loop.
    fn leave(&mut self) {
        let Some(mut frame) = self.frames.pop() else { return };
        match frame.then {
            Continuation::Nothing => self.variables.truncate(frame.variables),
            Continuation::Return(variables, template) => {
                self.variables = variables;
                self.template = template;
                self.templates -= 1;
            }
            Continuation::Loop(ref mut around) => match around.items.next() {
                Some((index, element)) => self.round(frame, index, element),
                None => self.variables.truncate(frame.variables),
            },
        }
    }

    /// Starts a loop iteration.
    fn round(&mut self, mut frame: Frame<'t>, index: Value, element: Value) {
        let Continuation::Loop(Loop { range, .. }) = &frame.then else { return };
        let pipe = &range.pipe;
        self.variables.truncate(frame.variables + if pipe.assigns { 0 } else { pipe.variables.len() });
        // The last variable gets the element, and the one before it gets the index.
        for (name, value) in pipe.variables.iter().rev().zip([element.clone(), index]) {
            self.set(name, value);
        }
        frame.nodes = range.body.iter();
        frame.dot = element;
        self.frames.push(frame);
    }

    /// Assigns to the innermost variable with this name. Returns whether it exists.
    fn set(&mut self, name: &str, value: Value) -> bool {
        let variable = self.variables.iter_mut().rev().find(|(known, _)| *known == name);
        variable.map(|(_, old)| *old = value).is_some()
    }

    fn branch(&mut self, branch: &'t Branch, dot: Value) -> Step<()> {
        let variables = self.variables.len();
        let mut chosen = (&branch.otherwise, None);
        for arm in &branch.arms {
            let value = self.pipeline(&dot, &arm.condition)?;
            if value.is_true() {
                chosen = (&arm.body, branch.sets_dot.then_some(value));
                break;
            }
        }
        let (body, value) = chosen;
        self.enter(body, value.unwrap_or(dot), variables);
        Ok(())
    }

    fn range(&mut self, range: &'t Range, dot: Value) -> Step<()> {
        let variables = self.variables.len();
        let items = match self.pipeline(&dot, &range.pipe)? {
            Value::List(list) => Items::List(list, 0),
            Value::Map(map) => {
                let entries = map.entries();
                let pairs: Vec<_> = entries.iter().map(|(key, value)| (key.value(), value.clone())).collect();
                Items::Map(pairs.into_iter())
            }
            Value::Channel(channel) => Items::Channel(channel, 0),
            Value::Nothing | Value::Nil => Items::Numbers(0..0),
            number => match number.as_int().or_else(|| number.as_uint().map(signed)) {
                Some(end) if range.pipe.variables.len() < 2 => {
                    self.session.count_numbers(end.max(0).unsigned_abs())?;
                    Items::Numbers(0..end)
                }
                Some(end) => return Err(format!("can't use {end} to iterate over more than one variable")),
                None => return Err(format!("range can't iterate over {}", print::text(&number))),
            },
        };
        let mut around = Loop { range, items };
        match around.items.next() {
            Some((index, element)) => {
                let frame = Frame { nodes: [].iter(), dot, variables, then: Continuation::Loop(around) };
                self.round(frame, index, element);
            }
            None => self.enter(&range.otherwise, dot, variables),
        }
        Ok(())
    }

    fn call_template(&mut self, call: &'t Call, dot: &Value) -> Step<()> {
        self.place = Place::Template(call);
        let Some((name, tree)) = self.source.trees.get_key_value(&call.name) else {
            return Err(format!("template {:?} not defined", call.name.lossy()));
        };
        if self.templates == TEMPLATES_MAX {
            return Err(format!("exceeded maximum template depth ({TEMPLATES_MAX})"));
        }
        let dot = match &call.pipe {
            Some(pipe) => self.pipeline(dot, pipe)?,
            None => Value::Nothing,
        };
        self.templates += 1;
        let variables = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        let caller = std::mem::replace(&mut self.template, name);
        let then = Continuation::Return(variables, caller);
        self.frames.push(Frame { nodes: tree.iter(), dot, variables: 0, then });
        Ok(())
    }
}
