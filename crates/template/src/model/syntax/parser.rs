//! Builds the syntax tree of a Go template. Error messages match Go's.

use std::collections::{BTreeMap, HashMap};

use super::super::value::Text;
use super::lexer::{Kind, Token, tokens};
use super::nodes::{Arm, Branch, Call, List, Node, Range};
use super::quote::{quote, unquote};

/// Maximum nesting depth of branches and parentheses, which bounds stack usage. Real templates have at most
/// ten levels.
const DEPTH_MAX: usize = 100;

/// The templates in a file, by name. The main template has the empty name.
pub(crate) type Trees = HashMap<Text, List>;

/// The deprecated function names in a file, each with its successor and the byte offset of its first use.
pub(crate) type Deprecated = BTreeMap<String, (&'static str, usize)>;

/// A syntax error and its byte offset.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) at: usize,
    pub(crate) message: String,
}

pub(super) type Parsed<T> = Result<T, Fault>;

/// The action that terminated a list of nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    End,
    Else,
}

/// A parsed action.
enum Action {
    Node(Node),
    End(End),
}

pub(super) struct Parser<'t> {
    tokens: Vec<Token<'t>>,
    /// The index of the next token.
    pub(super) next: usize,
    /// The index of the farthest token examined, which is where errors are reported.
    farthest: usize,
    /// The action delimiters, for error messages.
    delimiters: (&'t [u8], &'t [u8]),
    /// The start offset of the current action, for reporting lexer errors.
    action: Option<usize>,
    text: &'t [u8],
    pub(super) variables: Vec<String>,
    /// The number of enclosing `range` actions.
    ranges: usize,
    pub(super) depth: usize,
    trees: Trees,
    pub(super) deprecated: Deprecated,
}

/// Parses a template with the delimiters `left` and `right`.
pub(crate) fn parse(text: &[u8], left: &[u8], right: &[u8]) -> Result<(Trees, Deprecated), Fault> {
    let mut parser = Parser {
        tokens: tokens(text, left, right),
        next: 0,
        farthest: 0,
        delimiters: (left, right),
        action: None,
        text,
        variables: vec!["$".to_owned()],
        ranges: 0,
        depth: 0,
        trees: Trees::new(),
        deprecated: Deprecated::new(),
    };
    let root = parser.root()?;
    parser.add(Text::default(), root)?;
    Ok((parser.trees, parser.deprecated))
}

/// Whether `list` contains only whitespace.
fn is_empty(list: &List) -> bool {
    list.iter().all(|node| matches!(node, Node::Text(text) if text.trim_ascii().is_empty()))
}

impl<'t> Parser<'t> {
    pub(super) fn token(&mut self) -> Token<'t> {
        let token = self.peek().clone();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    pub(super) fn peek(&mut self) -> &Token<'t> {
        self.farthest = self.farthest.max(self.next);
        &self.tokens[self.next]
    }

    pub(super) fn skip_space(&mut self) {
        while self.peek().kind == Kind::Space {
            self.next += 1;
        }
    }

    fn token_after_space(&mut self) -> Token<'t> {
        self.skip_space();
        self.token()
    }

    pub(super) fn peek_after_space(&mut self) -> &Token<'t> {
        self.skip_space();
        self.peek()
    }

    pub(super) fn fault<T>(&self, message: impl Into<String>) -> Parsed<T> {
        Err(Fault { at: self.tokens[self.farthest].at, message: message.into() })
    }

    fn line(&self, at: usize) -> usize {
        self.text[..at].split(|byte| *byte == b'\n').count()
    }

    pub(super) fn unexpected<T>(&self, token: &Token<'t>, context: &str) -> Parsed<T> {
        if token.kind != Kind::Error {
            return self.fault(format!("unexpected {} in {context}", token.shown()));
        }
        let mut message = token.shown();
        if let Some(line) = self.action.map(|at| self.line(at)).filter(|line| *line != self.line(token.at)) {
            let place = if message.ends_with(" action") { "started" } else { "in action started" };
            message = format!("{message} {place} at line {line}");
        }
        self.fault(message)
    }

    fn expect(&mut self, kind: Kind, context: &str) -> Parsed<Token<'t>> {
        let token = self.token_after_space();
        if token.kind == kind { Ok(token) } else { self.unexpected(&token, context) }
    }

    /// Formats an action such as `{{end}}` with this template's delimiters.
    fn shown(&self, word: &str) -> String {
        let (left, right) = self.delimiters;
        format!("{}{word}{}", String::from_utf8_lossy(left), String::from_utf8_lossy(right))
    }

    fn add(&mut self, name: Text, list: List) -> Parsed<()> {
        if self.trees.get(&name).is_some_and(|old| !is_empty(old)) {
            if is_empty(&list) {
                return Ok(());
            }
            return self.fault(format!("template: multiple definition of template {}", quote(&name)));
        }
        self.trees.insert(name, list);
        Ok(())
    }

    /// Parses the whole file. `define` is only allowed at this level.
    fn root(&mut self) -> Parsed<List> {
        let mut root = List::new();
        while self.peek().kind != Kind::Eof {
            if self.peek().kind == Kind::LeftDelimiter {
                let back = self.next;
                self.next += 1;
                if self.token_after_space().is("define") {
                    self.definition()?;
                    continue;
                }
                self.next = back;
            }
            match self.text_or_action()? {
                Action::Node(node) => root.push(node),
                Action::End(End::End) => return self.fault(format!("unexpected {}", self.shown("end"))),
                Action::End(End::Else) => return self.fault(format!("unexpected {}", self.shown("else"))),
            }
        }
        Ok(root)
    }

    fn name(&mut self, context: &str) -> Parsed<(usize, Text)> {
        let token = self.token_after_space();
        if !matches!(token.kind, Kind::String | Kind::RawString) {
            return self.unexpected(&token, context);
        }
        match unquote(&token.text) {
            Some(name) => Ok((token.at, name)),
            None => self.fault("invalid syntax"),
        }
    }

    fn definition(&mut self) -> Parsed<()> {
        let context = "define clause";
        let (_, name) = self.name(context)?;
        self.expect(Kind::RightDelimiter, context)?;
        let body = self.own_template(context)?;
        self.add(name, body)
    }

    /// Parses the body of a `define` or `block`, which cannot see outer variables.
    fn own_template(&mut self, context: &str) -> Parsed<List> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".to_owned()]);
        let ranges = std::mem::take(&mut self.ranges);
        let (body, end) = self.list()?;
        if end == End::Else {
            return self.fault(format!("unexpected {} in {context}", self.shown("else")));
        }
        self.variables = variables;
        self.ranges = ranges;
        Ok(body)
    }

    /// Parses nodes up to `{{end}}` or `{{else}}`.
    fn list(&mut self) -> Parsed<(List, End)> {
        self.deeper()?;
        let mut list = List::new();
        while self.peek_after_space().kind != Kind::Eof {
            match self.text_or_action()? {
                Action::Node(node) => list.push(node),
                Action::End(end) => {
                    self.depth -= 1;
                    return Ok((list, end));
                }
            }
        }
        self.fault("unexpected EOF")
    }

    pub(super) fn deeper(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return self.fault(format!("more than {DEPTH_MAX} levels of nesting"));
        }
        Ok(())
    }

    fn text_or_action(&mut self) -> Parsed<Action> {
        let token = self.token_after_space();
        match token.kind {
            Kind::Text => Ok(Action::Node(Node::Text(Text::from(&*token.text)))),
            Kind::LeftDelimiter => {
                self.action = Some(token.at);
                let action = self.action();
                self.action = None;
                action
            }
            _ => self.unexpected(&token, "input"),
        }
    }

    fn action(&mut self) -> Parsed<Action> {
        let back = self.next;
        let token = self.token_after_space();
        if token.kind == Kind::Keyword {
            match &*token.text {
                b"block" => return self.block(),
                b"break" => return self.jump(Node::Break, "break"),
                b"continue" => return self.jump(Node::Continue, "continue"),
                b"else" => {
                    // In `else if` and `else with`, the enclosing branch parses the rest.
                    if !matches!(&*self.peek_after_space().text, b"if" | b"with") {
                        self.expect(Kind::RightDelimiter, "else")?;
                    }
                    return Ok(Action::End(End::Else));
                }
                b"end" => {
                    self.expect(Kind::RightDelimiter, "end")?;
                    return Ok(Action::End(End::End));
                }
                b"if" | b"with" => return self.branch(token.is("with")),
                b"range" => return self.range(),
                b"template" => return self.call(),
                _ => {}
            }
        }
        self.next = back;
        Ok(Action::Node(Node::Action(self.pipeline("command", Kind::RightDelimiter)?)))
    }

    fn jump(&mut self, node: Node, word: &str) -> Parsed<Action> {
        let shown = self.shown(word);
        self.expect(Kind::RightDelimiter, &shown)?;
        if self.ranges == 0 {
            return self.fault(format!("{shown} outside {}", self.shown("range")));
        }
        Ok(Action::Node(node))
    }

    /// Parses `if` or `with`, after its keyword.
    fn branch(&mut self, sets_dot: bool) -> Parsed<Action> {
        let context = if sets_dot { "with" } else { "if" };
        let variables = self.variables.len();
        let mut arms = Vec::new();
        let mut otherwise = List::new();
        loop {
            let condition = self.pipeline(context, Kind::RightDelimiter)?;
            let (body, end) = self.list()?;
            arms.push(Arm { condition, body });
            if end == End::End {
                break;
            }
            // A plain `{{else}}` is never followed by a keyword token.
            if !self.peek_after_space().is(context) {
                otherwise = self.last_list()?;
                break;
            }
            self.next += 1;
        }
        self.variables.truncate(variables);
        Ok(Action::Node(Node::Branch(Branch { sets_dot, arms, otherwise })))
    }

    /// Parses the body after `{{else}}`.
    fn last_list(&mut self) -> Parsed<List> {
        match self.list()? {
            (list, End::End) => Ok(list),
            (_, End::Else) => self.fault(format!("expected end; found {}", self.shown("else"))),
        }
    }

    fn range(&mut self) -> Parsed<Action> {
        let variables = self.variables.len();
        let pipe = self.pipeline("range", Kind::RightDelimiter)?;
        self.ranges += 1;
        let (body, end) = self.list()?;
        self.ranges -= 1;
        let otherwise = if end == End::Else { self.last_list()? } else { List::new() };
        self.variables.truncate(variables);
        Ok(Action::Node(Node::Range(Box::new(Range { pipe, body, otherwise }))))
    }

    /// Parses `{{ block "name" pipeline }} … {{ end }}`, which defines a template and calls it in place.
    fn block(&mut self) -> Parsed<Action> {
        let context = "block clause";
        let (at, name) = self.name(context)?;
        let pipe = self.pipeline(context, Kind::RightDelimiter)?;
        let body = self.own_template(context)?;
        self.add(name.clone(), body)?;
        Ok(Action::Node(Node::Template(Call { at, name, pipe: Some(pipe) })))
    }

    fn call(&mut self) -> Parsed<Action> {
        let context = "template clause";
        let (at, name) = self.name(context)?;
        let pipe = if self.peek_after_space().kind == Kind::RightDelimiter {
            self.next += 1;
            None
        } else {
            Some(self.pipeline(context, Kind::RightDelimiter)?)
        };
        Ok(Action::Node(Node::Template(Call { at, name, pipe })))
    }
}
