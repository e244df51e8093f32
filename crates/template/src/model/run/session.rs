//! What one rendering knows, asks and leaves behind.

use std::sync::Arc;

use super::super::functions::{Function, Outcome, Patterns, Run};
use super::super::value::types::MAP;
use super::super::value::{Map, Value};
use super::super::{Answer, Facts, Options, Question, Rendered};
use super::{Source, Walk};

/// Deepest nesting of pipelines, also through `executeTemplate`: each uses stack.
const NESTING_MAX: usize = 150;
/// Deepest nesting of values.
const DEPTH_MAX: usize = 500;

/// The state that all functions of a rendering share.
pub(crate) struct Session<'t> {
    /// The template, for `executeTemplate`.
    source: Option<&'t Source>,
    pub(crate) options: &'t Options,
    pub(crate) facts: &'t dyn Facts,
    /// The values of `scratch`.
    pub(crate) scratch: Map,
    /// The regular expressions that were used.
    pub(crate) patterns: Patterns,
    /// Everything but the text.
    pub(crate) result: Rendered,
    nesting: usize,
    /// How many more actions may run. Only tests with random templates limit them.
    pub(crate) actions_left: u64,
    /// Longest text in bytes: more comes from a loop without an end or a wrong number.
    pub(crate) size_max: usize,
}

impl<'t> Session<'t> {
    pub(crate) fn new(source: Option<&'t Source>, options: &'t Options, facts: &'t dyn Facts) -> Self {
        let scratch = Map::new(MAP, []);
        Self {
            source,
            options,
            facts,
            scratch,
            patterns: Patterns::default(),
            result: Rendered::default(),
            nesting: 0,
            actions_left: u64::MAX,
            size_max: 1 << 30,
        }
    }

    /// The answer to a question. Without one, the text that is made is not complete.
    pub(crate) fn ask(&mut self, question: Question) -> Option<Arc<Answer>> {
        let answer = self.facts.get(&question);
        if answer.is_none() {
            self.lack(question.clone());
        }
        self.result.asked.insert(question);
        answer
    }

    /// Notes that the text is not complete until the answer to a question is another one.
    pub(crate) fn lack(&mut self, question: Question) {
        self.result.missing.insert(question);
    }

    /// Refuses what would have too many bytes.
    pub(crate) fn check_size(&self, size: usize) -> Result<(), String> {
        let most = self.size_max;
        if size > most { Err(format!("the result has more than {most} bytes")) } else { Ok(()) }
    }

    /// Enters a pipeline, until [`Self::leave`].
    pub(super) fn enter(&mut self) -> Result<(), String> {
        if self.nesting == NESTING_MAX {
            return Err(format!("more than {NESTING_MAX} pipelines inside each other"));
        }
        self.nesting += 1;
        Ok(())
    }

    pub(super) fn leave(&mut self) {
        self.nesting -= 1;
    }

    /// Calls a function with arguments of the right number and types.
    pub(crate) fn call(&mut self, function: &Function, values: &[Value]) -> Outcome {
        let is_denied = self.options.function_denylist.iter().any(|denied| match denied.strip_suffix('*') {
            Some(start) => function.name.starts_with(start),
            None => function.name == denied,
        });
        if is_denied {
            return Err("function is disabled".to_owned());
        }
        match function.run {
            Run::Call(run) => {
                let value = run(self, values)?;
                if value.depth() > DEPTH_MAX {
                    return Err(format!("more than {DEPTH_MAX} lists and maps inside each other"));
                }
                Ok(value)
            }
            Run::And | Run::Or => Ok(Value::Nothing),
            Run::Refused(reason) => Err(reason.to_owned()),
        }
    }

    /// The text of a template that is defined in the same file.
    pub(crate) fn execute(&mut self, name: &Value, dot: Value) -> Outcome {
        let (Some(source), Value::Text(name)) = (self.source, name) else {
            return Err("there are no templates to execute".to_owned());
        };
        let Some((name, tree)) = source.trees.get_key_value(name) else {
            return Err(format!("template: no template {:?} associated with template \"\"", name.lossy()));
        };
        let text = Walk::new(source, self, name).run(tree, dot);
        text.map(Value::from).map_err(|error| error.to_string())
    }
}
