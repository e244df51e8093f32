//! Runs one command as a simulated process, and injects a fault into one of its requests.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use std::time::{Duration, Instant};

use anyhow::ensure;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint;
use jiff::Timestamp;

use super::command::Command;
use super::world::{Event, FORMED_AT, World};
use super::{APPLICATION, TestCluster};

use crate::operations::Reporter;

use crate::operations::process::{DeferredSignal, Process};

/// A command that never ends fails its test at this number of requests.
const STEPS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    /// The position of the request in [`Run::steps`].
    pub step: usize,
    pub kind: FaultKind,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum FaultKind {
    /// SIGINT arrives just before the request.
    CtrlC,
    /// The process dies before this request, and after the previous one has taken effect.
    Kill,
    /// Neither this request nor any later one arrives.
    DisconnectBefore,
    /// The request takes effect, but its response and all later requests are lost.
    DisconnectAfter,
    /// The request takes effect, and only its response is lost.
    LoseResponse,
}

/// One request of a command, with its JSON or a description.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    Read(String),
    Write(String),
}

impl Step {
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Write(_))
    }
}

/// The result of a command.
#[derive(Default)]
pub(crate) struct Run {
    /// `None` if a signal has terminated the process.
    pub status: Option<u8>,
    /// Standard output and standard error.
    pub output: String,
    pub steps: Vec<Step>,
    /// Their ids.
    pub accepted_backups: Vec<String>,
}

impl Run {
    #[track_caller]
    pub(crate) fn assert_success(&self) -> &Self {
        assert_eq!(self.status, Some(EXIT_SUCCESS), "{}", self.output);
        self
    }

    #[track_caller]
    pub(crate) fn assert_failure(&self) -> &Self {
        assert_eq!(self.status, Some(EXIT_FAILED), "{}", self.output);
        self
    }

    #[track_caller]
    pub(crate) fn assert_prints(&self, message: &str) -> &Self {
        assert!(self.output.contains(message), "{message:?} is missing from:\n{}", self.output);
        self
    }
}

/// The terminal as the operator sees it.
struct Screen<'a> {
    cluster: &'a TestCluster,
    answer: Option<bool>,
    run: Run,
}

impl Console for Screen<'_> {
    fn data(&mut self, text: &str) -> anyhow::Result<()> {
        self.run.output.push_str(text);
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.data(&String::from_utf8_lossy(bytes))
    }

    fn note(&mut self, text: &str) {
        self.run.output.extend([text, "\n"]);
    }

    fn verbatim_note(&mut self, text: &str) {
        self.note(text);
    }

    /// The operator accepts the backups that the command has shown, and no others.
    fn confirm(&mut self, question: &str) -> Option<bool> {
        self.note(question);
        let world = &mut *self.cluster.world();
        for (id, contents) in &world.backups {
            if self.answer == Some(true) && self.run.output.contains(&format!(": backup {id} of ")) {
                world.oracle.accept_backup(contents);
                self.run.accepted_backups.push(id.clone());
            }
        }
        self.answer
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Signal {
    Fatal,
    Deferred,
    Pending,
}

struct Terminated;

/// Unwinds the stack, because the command would handle an error, which a dead process cannot do.
fn terminate() -> ! {
    resume_unwind(Box::new(Terminated))
}

pub(crate) struct Terminal<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) application: &'static str,
    fault: Option<Fault>,
    while_sleeping: Box<dyn Fn() + 'a>,
    before_step: Box<dyn Fn(usize) + 'a>,
    /// The answer to all questions; `None` if there is no terminal.
    answer: Option<bool>,
    /// An arbitrary origin for the simulated clock.
    origin: Instant,
    steps: RefCell<Vec<Step>>,
    signal: Cell<Signal>,
    is_connected: Cell<bool>,
}

impl<'a> Terminal<'a> {
    pub(crate) fn new(cluster: &'a TestCluster) -> Self {
        Self {
            cluster,
            application: APPLICATION,
            fault: None,
            while_sleeping: Box::new(|| ()),
            before_step: Box::new(|_| ()),
            answer: None,
            origin: Instant::now(),
            steps: RefCell::default(),
            signal: Cell::new(Signal::Fatal),
            is_connected: Cell::new(true),
        }
    }

    pub(crate) fn for_application(self, application: &'static str) -> Self {
        Self { application, ..self }
    }

    pub(crate) fn with_fault(self, fault: Fault) -> Self {
        Self { fault: Some(fault), ..self }
    }

    /// Calls `action` whenever the command sleeps, so that a test can change the cluster in the middle of it.
    pub(crate) fn while_sleeping(self, action: impl Fn() + 'a) -> Self {
        Self { while_sleeping: Box::new(action), ..self }
    }

    /// Calls `action` with the position of each request before it is sent. The command is suspended meanwhile.
    pub(crate) fn before_step(self, action: impl Fn(usize) + 'a) -> Self {
        Self { before_step: Box::new(action), ..self }
    }

    pub(crate) fn answering(self, answer: bool) -> Self {
        Self { answer: Some(answer), ..self }
    }

    pub(crate) fn run(self, command: &Command) -> Run {
        // The version of a unit is a time, so two commands must not begin at the same one.
        self.cluster.world().advance(Duration::from_millis(1));
        let mut screen = Screen { cluster: self.cluster, answer: self.answer, run: Run::default() };
        let execute = || command.execute(&self, &mut Reporter { console: &mut screen, json: false });
        let status = match catch_unwind(AssertUnwindSafe(execute)) {
            Ok(Ok(status)) => Some(status),
            Ok(Err(error)) => {
                screen.note(&hint::report(&error));
                Some(EXIT_FAILED)
            }
            Err(payload) if payload.is::<Terminated>() => None,
            Err(payload) => resume_unwind(payload),
        };
        Run { status, steps: self.steps.take(), ..screen.run }
    }

    pub(super) fn read<T>(
        &self,
        request: String,
        serve: impl FnOnce(&mut World) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.step(Step::Read(request), serve)
    }

    /// `request` must describe the write completely, because it becomes a part of the world's past.
    pub(super) fn write<T>(
        &self,
        request: String,
        serve: impl FnOnce(&mut World) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.step(Step::Write(request.clone()), |world| {
            world.past.push(Event::Write(request));
            serve(world)
        })
    }

    fn step<T>(&self, step: Step, serve: impl FnOnce(&mut World) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let number = self.steps.borrow().len();
        assert!(number < STEPS_MAX, "the command does not end");
        self.steps.borrow_mut().push(step);
        (self.before_step)(number);
        ensure!(self.is_connected.get(), "the connection is lost");
        let serve = || serve(&mut self.cluster.world());
        match self.fault.filter(|fault| fault.step == number).map(|fault| fault.kind) {
            None => return serve(),
            Some(FaultKind::CtrlC) if self.signal.get() == Signal::Deferred => {
                self.signal.set(Signal::Pending);
                return serve();
            }
            Some(FaultKind::CtrlC | FaultKind::Kill) => terminate(),
            Some(FaultKind::DisconnectBefore) => self.is_connected.set(false),
            Some(FaultKind::DisconnectAfter) => {
                drop(serve());
                self.is_connected.set(false);
            }
            Some(FaultKind::LoseResponse) => drop(serve()),
        }
        anyhow::bail!("the connection is lost")
    }
}

impl Process for Terminal<'_> {
    fn now(&self) -> Instant {
        self.origin + self.cluster.world().now
    }

    fn timestamp(&self) -> Timestamp {
        FORMED_AT + self.cluster.world().now
    }

    fn sleep(&self, duration: Duration) {
        self.cluster.world().advance(duration);
        (self.while_sleeping)();
    }

    fn random(&self) -> u128 {
        self.cluster.world().random()
    }

    fn defer_signals(&self) -> anyhow::Result<Box<dyn DeferredSignal + '_>> {
        self.signal.set(Signal::Deferred);
        Ok(Box::new(&self.signal))
    }
}

impl DeferredSignal for &Cell<Signal> {
    fn is_pending(&self) -> bool {
        self.get() == Signal::Pending
    }

    fn deliver(self: Box<Self>) -> anyhow::Result<()> {
        if self.replace(Signal::Fatal) == Signal::Pending {
            terminate();
        }
        Ok(())
    }
}
