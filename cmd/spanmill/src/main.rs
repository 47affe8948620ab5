//! The `spanmill` program: reads the command line, configures the allocator, and runs `pkg/app`.

mod args;
mod cluster_flags;
mod tempo_flags;

use std::env;
use std::io::{Write, stderr, stdout};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use app::version::Build;
use app::{Exit, StartError};
use args::Args;
use mimalloc::MiMalloc;
use scheduler::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator<MiMalloc> = CountingAllocator::new(MiMalloc);

/// The time after which an idle thread of the blocking pool ends. It is short because the allocator
/// keeps the memory that a thread has freed until the thread ends: 2.3 MB after a collection of
/// 100,000 series (docs/internals/adr/0010-mimalloc.md).
const KEEP_ALIVE: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    app::version::set_build(Build {
        commit: env!("SPANMILL_COMMIT"),
        is_quick: env!("SPANMILL_OPT_LEVEL") == "0",
    });
    disable_huge_pages();
    let args = Args::read();
    if args.version {
        // A closed stdout is not an error here.
        let _ = writeln!(stdout(), "{}", app::version::describe());
        return ExitCode::SUCCESS;
    }
    let result = if let Some(shown) = args.print_config {
        app::print_config(&args.options(), shown).map(|yaml| {
            let _ = stdout().write_all(yaml.as_bytes());
            Exit::Stopped
        })
    } else if args.verify {
        app::verify(&args.options()).map(|()| Exit::Stopped)
    } else {
        configure_allocator();
        serve(&args)
    };
    match result {
        Ok(Exit::Stopped) => ExitCode::SUCCESS,
        // Unlike a return, this does not wait for running threads.
        Ok(Exit::Interrupted { code }) => std::process::exit(i32::from(code)),
        Err(error) => {
            let _ = writeln!(stderr(), "spanmill: {}", error.report());
            ExitCode::from(error.exit_code())
        }
    }
}

/// Disables transparent huge pages. With them, the kernel allocates 2 MiB where a few KiB are used,
/// and a series needs 330 instead of 200 bytes (docs/internals/adr/0010-mimalloc.md).
fn disable_huge_pages() {
    // A failure only costs memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Makes the allocator return freed memory to the system at once.
///
/// By default, mimalloc waits a second, and returns memory only if it is used again after that. It
/// also looks for free memory only every 10,000 slow allocations. This sets 100, which acts as 1,000,
/// because mimalloc reads the option no more often. With the defaults, a process would keep the
/// memory of a burst of pushes (docs/internals/adr/0010-mimalloc.md).
///
/// mimalloc reads its options from the environment when a process starts. So this function sets them
/// and executes the program again, once, with the same process id. Options that are already set are
/// not changed.
fn configure_allocator() {
    const OPTIONS: [(&str, &str); 2] = [
        ("MIMALLOC_PURGE_DELAY", "0"),
        ("MIMALLOC_GENERIC_COLLECT", "100"),
    ];
    let missing = || {
        let options = OPTIONS.into_iter();
        options.filter(|(option, _)| env::var_os(option).is_none())
    };
    if missing().next().is_none() {
        return;
    }
    let mut arguments = env::args_os();
    let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) else {
        return;
    };
    // The names differ after `ld.so spanmill`: then `program` is the dynamic loader.
    if program.file_name() != Path::new(&name).file_name() {
        return;
    }
    // `exec` returns only if it fails. That only costs memory.
    let _ = Command::new(program)
        .arg0(name)
        .args(arguments)
        .envs(missing())
        .exec();
}

fn serve(args: &Args) -> Result<Exit, StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(KEEP_ALIVE)
        .build()
        .map_err(StartError::Runtime)?;
    let exit = runtime.block_on(app::run(&args.options()));
    // Does not wait for tasks that are still running after the shutdown deadline.
    runtime.shutdown_background();
    exit
}
