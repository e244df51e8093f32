//! Entry point of the binary; calls the library's `main`.

fn main() -> std::process::ExitCode {
    corediscover::main()
}
