//! The same program as `src/main.rs`, which `tests/static/link` links statically for the system tests.

fn main() -> std::process::ExitCode {
    corediscover::main()
}
