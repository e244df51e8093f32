//! The runner's process on the machine.

use std::io::{self, BufRead, Read, Write};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::Context as _;

use super::{GREETING, Request, Response, read_bytes, read_line, write_message};
use crate::channel::ENDED_BY_SIGNAL;
use crate::output::{Answer, OUTPUT_BYTES_MAX};

/// A shell's exit codes for a program that cannot be executed, and for one that is missing.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;

/// Runs the programs that `requests` names, one at a time, until it ends.
///
/// # Errors
/// If a request is invalid, or the workstation has disconnected.
pub fn serve(mut requests: impl BufRead, mut responses: impl Write) -> anyhow::Result<()> {
    responses.write_all(GREETING)?;
    responses.flush()?;
    while !requests.fill_buf()?.is_empty() {
        let Request { words, input_bytes } = read_line(&mut requests).context("cannot read a request")?;
        let input = read_bytes(&mut requests, input_bytes).context("cannot read a program's input")?;
        let Answer { stdout, stderr, code } = run(&words, &input)?;
        let response = Response { code, stdout_bytes: stdout.len(), stderr_bytes: stderr.len() };
        write_message(&mut responses, &response, &[&stdout, &stderr])?;
        responses.flush()?;
    }
    Ok(())
}

fn run(words: &[String], input: &[u8]) -> anyhow::Result<Answer> {
    let (program, arguments) = words.split_first().context("a request names no program")?;
    let mut command = Command::new(program);
    match command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    {
        Ok(child) => finish(child, input).with_context(|| format!("cannot run {program}")),
        Err(error) => {
            let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
            Ok(Answer { stdout: Vec::new(), stderr: format!("{program}: {error}\n").into_bytes(), code })
        }
    }
}

fn finish(mut child: Child, input: &[u8]) -> anyhow::Result<Answer> {
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (stdout, stderr) = thread::scope(|scope| {
        // A program may exit without reading its input.
        scope.spawn(|| stdin.map(|mut pipe| pipe.write_all(input)));
        let stderr = scope.spawn(|| read_output(stderr));
        anyhow::Ok((read_output(stdout)?, stderr.join().ok().context("a thread has crashed")??))
    })?;
    let status = child.wait()?;
    let code = status.code().unwrap_or_else(|| ENDED_BY_SIGNAL + status.signal().unwrap_or_default());
    Ok(Answer { stdout, stderr, code })
}

/// Closes the pipe after one byte more than the workstation accepts, which then reports the excess.
fn read_output(pipe: Option<impl Read>) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.context("the program has no output")?.take(OUTPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{GREETING, OUTPUT_BYTES_MAX, Request, Response, read_bytes, read_line, serve, write_message};

    #[test]
    fn requests_of_version_1_get_the_same_responses() {
        let requests = include_bytes!("../../../../tests/fixtures/runner-1/requests");
        let mut responses = Vec::new();
        serve(&requests[..], &mut responses).unwrap();
        assert_eq!(
            String::from_utf8(responses).unwrap(),
            include_str!("../../../../tests/fixtures/runner-1/responses")
        );
    }

    fn respond(script: &str, input: &[u8]) -> (Response, Vec<u8>) {
        let (mut request, mut printed) = (Vec::new(), Vec::new());
        let words = ["sh", "-c", script].map(str::to_owned).into();
        write_message(&mut request, &Request { words, input_bytes: input.len() }, &[input]).unwrap();
        serve(&request[..], &mut printed).unwrap();
        let mut rest = printed.strip_prefix(GREETING).unwrap();
        let response: Response = read_line(&mut rest).unwrap();
        let stdout = read_bytes(&mut rest, response.stdout_bytes).unwrap();
        (response, stdout)
    }

    #[test]
    fn input_and_output_may_exceed_a_pipe() {
        let input: Vec<u8> = (0..=u8::MAX).cycle().take(1 << 20).collect();
        assert!(respond("cat", &input).1 == input);
        assert_eq!(respond("exit 3", &input).0.code, 3);
    }

    #[test]
    fn endless_output_ends_the_program() {
        assert_eq!(respond("cat /dev/zero", &[]).0.stdout_bytes, OUTPUT_BYTES_MAX + 1);
    }

    #[test]
    fn program_with_incomplete_input_does_not_run() {
        let directory = tempfile::tempdir().unwrap();
        let (file, mut request) = (directory.path().join("file"), Vec::new());
        let words = vec!["tee".to_owned(), file.display().to_string()];
        write_message(&mut request, &Request { words, input_bytes: 5 }, &[b"half"]).unwrap();
        assert!(serve(&request[..], Vec::new()).is_err() && !file.exists());
    }
}
