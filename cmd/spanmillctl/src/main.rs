//! The program. Its code is a library, which cargo compiles before the dependencies are finished.

fn main() -> std::process::ExitCode {
    spanmillctl::main()
}
