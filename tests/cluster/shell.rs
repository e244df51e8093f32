//! Runs commands in a container through long-lived shells, because a `docker exec` takes longer than most
//! commands.

use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;

/// Marks the end of a command's output. On stdout, the exit code follows it.
const END: &str = "\n--- the command has ended ---\n";

/// A pool of idle shells in one container.
#[derive(Default)]
pub(crate) struct Shells(Mutex<Vec<Shell>>);

impl Shells {
    /// Runs a program with empty stdin. If the container is stopped, or stops meanwhile, the exit status is
    /// that of `docker exec`.
    pub(crate) fn run(&self, container: &str, words: &[&str]) -> Output {
        let idle = self.0.lock().unwrap().pop();
        // An idle shell is dead if the machine has rebooted since it was last used.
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
        // If the shell has exited, the reads below reach EOF and report the failure.
        drop(self.input.write_all(line.as_bytes()));
        let (stdout, stderr) = std::thread::scope(|scope| {
            let errors = scope.spawn(|| read_until_marker(&mut self.errors));
            (read_until_marker(&mut self.output), errors.join().unwrap())
        });
        let mut code = String::new();
        self.output.read_line(&mut code).unwrap();
        let status = match code.trim_end().parse::<i32>() {
            Ok(code) => ExitStatus::from_raw(code << 8),
            // Without an exit code the command counts as failed, even if the shell exited successfully.
            Err(_) => {
                self.process.wait().ok().filter(|end| !end.success()).unwrap_or(ExitStatus::from_raw(1 << 8))
            }
        };
        Output { status, stdout, stderr }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Reads up to [`END`] or EOF.
fn read_until_marker(from: &mut impl BufRead) -> Vec<u8> {
    let mut bytes = Vec::new();
    while from.read_until(b'\n', &mut bytes).unwrap() > 0 {
        if let Some(printed) = bytes.strip_suffix(END.as_bytes()) {
            return printed.to_vec();
        }
    }
    bytes
}
