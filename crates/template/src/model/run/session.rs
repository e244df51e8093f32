//! The state of a single render: its inputs, the queries that it makes and its side outputs.

use std::sync::Arc;

use super::super::error::LIMIT_ADVICE;
use super::super::functions::{Function, Outcome, Patterns, Run, successor};
use super::super::value::types::MAP;
use super::super::value::{Map, Value};
use super::super::{Answer, Facts, Options, Question, Rendered};
use super::{Source, Walk};

/// Maximum nesting depth of pipelines, including through `executeTemplate`. Each level uses stack space.
const NESTING_MAX: usize = 150;
/// Maximum nesting depth of values.
const DEPTH_MAX: usize = 500;
/// Maximum length of a sequence of numbers, such as that of `loop`.
const NUMBERS_MAX: u64 = 1_000_000;
/// Maximum number of steps in one render. Other templates and signals wait while a template is rendered.
const STEPS_MAX: u64 = 20_000_000;

/// The state shared by all functions during one render.
pub(crate) struct Session<'t> {
    /// The template, for `executeTemplate`.
    source: Option<&'t Source>,
    /// The template's source text, in either language.
    pub(crate) template_text: &'t [u8],
    pub(crate) options: &'t Options,
    pub(crate) facts: &'t dyn Facts,
    /// The values of `scratch`.
    pub(crate) scratch: Map,
    /// The cache of compiled regular expressions.
    pub(crate) patterns: Patterns,
    /// The result so far, except for the output text.
    pub(crate) result: Rendered,
    /// The query results used so far that contain unusual names.
    pub(crate) unusual_results: Vec<Arc<Answer>>,
    nesting: usize,
    /// The number of actions, ends of blocks and generated numbers so far.
    pub(crate) steps: u64,
    pub(crate) steps_max: u64,
    /// Maximum output size in bytes. Exceeding it indicates an infinite loop or a wrong count.
    pub(crate) size_max: usize,
}

impl<'t> Session<'t> {
    pub(crate) fn new(source: Option<&'t Source>, options: &'t Options, facts: &'t dyn Facts) -> Self {
        let scratch = Map::new(MAP, []);
        Self {
            source,
            template_text: source.map_or(&[], |source| &source.text),
            options,
            facts,
            scratch,
            patterns: Patterns::default(),
            result: Rendered::default(),
            unusual_results: Vec::new(),
            nesting: 0,
            steps: 0,
            steps_max: STEPS_MAX,
            size_max: 1 << 30,
        }
    }

    /// Whether the template is a Go template.
    pub(crate) fn is_go(&self) -> bool {
        self.source.is_some()
    }

    /// Records a query and returns its result. If there is none yet, the output is marked as incomplete.
    pub(crate) fn lookup(&mut self, question: Question) -> Option<Arc<Answer>> {
        let answer = self.facts.get(&question);
        if answer.is_none() {
            self.lack(question.clone());
        }
        if self.result.asked.insert(question) {
            self.unusual_results.extend(answer.clone().filter(|answer| !answer.unusual_names().is_empty()));
        }
        answer
    }

    /// Marks the output as incomplete until the result of `question` changes.
    pub(crate) fn lack(&mut self, question: Question) {
        self.result.missing.insert(question);
    }

    /// Fails if `size` exceeds the output size limit.
    pub(crate) fn check_size(&self, size: usize) -> Result<(), String> {
        let most = self.size_max;
        if size > most {
            Err(format!("the result is larger than {most} bytes{LIMIT_ADVICE}"))
        } else {
            Ok(())
        }
    }

    /// Counts steps, and fails if the render has taken too many.
    pub(super) fn count_steps(&mut self, count: u64) -> Result<(), String> {
        self.steps += count;
        if self.steps > self.steps_max {
            return Err(format!("the template takes more than {} steps{LIMIT_ADVICE}", self.steps_max));
        }
        Ok(())
    }

    /// Accounts for a sequence of `count` numbers before it is generated, so that a wrong count fails immediately.
    pub(crate) fn count_numbers(&mut self, count: u64) -> Result<(), String> {
        if count > NUMBERS_MAX {
            return Err(format!("{count} numbers exceed the limit of {NUMBERS_MAX}{LIMIT_ADVICE}"));
        }
        self.count_steps(count)
    }

    /// Increments the pipeline nesting depth, failing at the limit. [`Self::leave`] decrements it.
    pub(super) fn enter(&mut self) -> Result<(), String> {
        if self.nesting == NESTING_MAX {
            return Err(format!("more than {NESTING_MAX} nested pipelines"));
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
            None => function.name == successor(denied).unwrap_or(denied),
        });
        if is_denied {
            return Err("function is disabled".to_owned());
        }
        match function.run {
            Run::Call(run) => {
                let value = run(self, values)?;
                if value.depth() > DEPTH_MAX {
                    return Err(format!("more than {DEPTH_MAX} levels of nested lists and maps"));
                }
                Ok(value)
            }
            Run::And | Run::Or => Ok(Value::Nothing),
            Run::Refused(reason) => Err(reason.to_owned()),
        }
    }

    /// Renders a named template that is defined in the same file.
    pub(crate) fn execute(&mut self, name: &Value, dot: Value) -> Outcome {
        let (Some(source), Value::Text(name)) = (self.source, name) else {
            return Err("executeTemplate is only available in Go templates".to_owned());
        };
        let Some((name, tree)) = source.trees.get_key_value(name) else {
            return Err(format!("template: no template {:?} associated with template \"\"", name.lossy()));
        };
        let text = Walk::new(source, self, name).run(tree, dot);
        text.map(Value::from).map_err(|error| error.to_string())
    }
}
