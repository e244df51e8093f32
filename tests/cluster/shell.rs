//! Runs commands in a container through a shell that stays there: one `docker exec` costs more than most commands.

use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;

/// The line that follows all that a command has printed. The exit code comes behind it.
const END: &str = "\n--- the command has ended ---\n";

/// The shells in one container that have nothing to do.
#[derive(Default)]
pub(crate) struct Shells(Mutex<Vec<Shell>>);

impl Shells {
    /// Runs a program without input. Where the container is off, or goes off meanwhile, the result is that of `docker exec`.
    pub(crate) fn run(&self, container: &str, words: &[&str]) -> Output {
        let idle = self.0.lock().unwrap().pop();
        // The machine may have been rebooted since.
        let living = idle.and_then(|mut shell| shell.run(&["true"]).status.success().then_some(shell));
        let mut shell = living.unwrap_or_else(|| Shell::start(container));
        let output = shell.run(words);
        self.0.lock().unwrap().push(shell);
        output
    }
}

struct Shell {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    errors: BufReader<ChildStderr>,
}

impl Shell {
    fn start(container: &str) -> Self {
        let mut command = Command::new("docker");
        command.args(["exec", "--interactive", container, "sh"]);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Self {
            input: process.stdin.take().unwrap(),
            output: BufReader::new(process.stdout.take().unwrap()),
            errors: BufReader::new(process.stderr.take().unwrap()),
            process,
        }
    }

    fn run(&mut self, words: &[&str]) -> Output {
        let words: String = words.iter().map(|word| format!(" '{}'", word.replace('\'', r"'\''"))).collect();
        let line = format!("(exec{words}) </dev/null; echo \"{END}$?\"; printf %s '{END}' >&2\n");
        // If the shell has ended, so has its output.
        drop(self.input.write_all(line.as_bytes()));
        let (stdout, stderr) = std::thread::scope(|scope| {
            let errors = scope.spawn(|| until_the_end(&mut self.errors));
            (until_the_end(&mut self.output), errors.join().unwrap())
        });
        let mut code = String::new();
        self.output.read_line(&mut code).unwrap();
        let status = match code.trim_end().parse::<i32>() {
            Ok(code) => ExitStatus::from_raw(code << 8),
            // Without a result the command has not succeeded, however the shell has ended.
            Err(_) => {
                self.process.wait().ok().filter(|end| !end.success()).unwrap_or(ExitStatus::from_raw(1 << 8))
            }
        };
        Output { status, stdout, stderr }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Both only fail if the process has already ended.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Reads up to [`END`], or all that there is.
fn until_the_end(from: &mut impl BufRead) -> Vec<u8> {
    let mut bytes = Vec::new();
    while from.read_until(b'\n', &mut bytes).unwrap() > 0 {
        if let Some(printed) = bytes.strip_suffix(END.as_bytes()) {
            return printed.to_vec();
        }
    }
    bytes
}
