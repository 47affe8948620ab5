//! Tests of the `spanmill` process: exit codes, messages and signals.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use spanmill_integration::binaries::binary;
use tempfile::TempDir;

fn spanmill(arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("spanmill").unwrap());
    command.args(arguments).env_remove("RUST_LOG");
    command.env_remove("SPANMILL_LISTEN_ADDRESS");
    command
}

fn output(arguments: &[&str]) -> Output {
    spanmill(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Writes a configuration with random ports and the YAML in `more`. Returns the flag for it.
fn config(directory: &TempDir, more: &str) -> String {
    let path = directory.path().join("config.yaml");
    let text = format!(
        "
distributor:
  receivers:
    otlp: {{protocols: {{grpc: {{endpoint: '127.0.0.1:0'}}, http: {{endpoint: '127.0.0.1:0'}}}}}}
storage: {{path: {}}}
{more}",
        directory.path().join("data").display()
    );
    std::fs::write(&path, text).unwrap();
    format!("-config.file={}", path.display())
}

const SERVER: &str = "server: {http_listen_port: 0, grpc_listen_port: 0, admin_listen_port: 0}\n";

/// A spanmill process that has printed `ready`.
struct Running {
    child: Child,
    /// The lines before `ready`: one for each listener, with its address.
    listeners: Vec<String>,
}

impl Running {
    fn start(argument: &str) -> Self {
        let mut child = spanmill(&[argument])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut listeners: Vec<_> = lines
            .map(Result::unwrap)
            .take_while(|line| line != "ready")
            .collect();
        if listeners.is_empty() {
            let mut log = String::new();
            let _ = child.stderr.take().unwrap().read_to_string(&mut log);
            listeners.push(log);
        }
        Self { child, listeners }
    }

    /// Returns the address of a listener.
    fn address(&self, name: &str) -> String {
        let mut lines = self.listeners.iter();
        let line = lines.find(|line| line.contains(name)).unwrap();
        let address = line.split_whitespace().last().unwrap();
        let address = address.trim_start_matches("http://");
        address.split('/').next().unwrap().to_owned()
    }

    fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.child.id()).unwrap();
        kill_process(Pid::from_raw(id).unwrap(), signal).unwrap();
    }

    /// Waits for the end of the process. Returns its exit code and log.
    fn end(mut self) -> (Option<i32>, String) {
        let mut log = String::new();
        let mut stderr = self.child.stderr.take().unwrap();
        stderr.read_to_string(&mut log).unwrap();
        (self.child.wait().unwrap().code(), log)
    }
}

#[test]
fn version_and_help_are_printed() {
    let version = output(&["--version"]);
    assert_eq!(version.status.code(), Some(0));
    let want = format!("spanmill, version {} (commit: ", env!("CARGO_PKG_VERSION"));
    assert!(text(&version.stdout).starts_with(&want), "{version:?}");
    let help = output(&["-help"]);
    assert_eq!(help.status.code(), Some(0));
    assert!(text(&help.stdout).contains("--config.file"), "{help:?}");
}

#[test]
fn invalid_flags_and_configuration_exit_with_code_2() {
    assert_eq!(output(&["--no-such-flag"]).status.code(), Some(2));
    let directory = tempfile::tempdir().unwrap();
    let argument = config(&directory, "servre: {http_listen_port: 0}\n");
    for verify in ["-config.verify=false", "-config.verify"] {
        let rejected = output(&[&argument, verify]);
        assert_eq!(rejected.status.code(), Some(2), "{rejected:?}");
        let message = text(&rejected.stderr);
        assert!(message.contains("config.yaml:6:1: servre"), "{message}");
    }
    assert!(!directory.path().join("data").exists());
    let missing = output(&["-config.file=/nowhere/x.yaml"]);
    assert_eq!(missing.status.code(), Some(2));
    assert!(
        text(&missing.stderr).contains("/nowhere/x.yaml"),
        "{missing:?}"
    );
}

#[test]
fn config_verify_accepts_a_valid_configuration_without_starting() {
    let directory = tempfile::tempdir().unwrap();
    let processors = "overrides: {metrics_generator_processors: [span-metrics]}\n";
    let more = format!("{SERVER}{processors}");
    let verified = output(&[&config(&directory, &more), "-config.verify"]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
    assert_eq!(text(&verified.stdout), "configuration can be used\n");
    assert!(!directory.path().join("data").exists());
}

#[test]
fn print_config_shows_effective_default_and_changed_settings() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(
        &directory,
        "server: {http_listen_port: 1, log_level: warn}\n",
    );
    let print = |shown: &str| {
        let printed = output(&[&config, shown]);
        assert_eq!(printed.status.code(), Some(0), "{printed:?}");
        text(&printed.stdout).to_owned()
    };
    let server = "server:\n  http_listen_port: 1\n  log_level: warn\nstorage:\n";
    assert!(print("-print-config=diff").starts_with(server));
    let effective = print("-print-config");
    assert!(
        effective.contains("\n  http_listen_port: 1\n"),
        "{effective}"
    );
    assert!(
        effective.contains("\n  grpc_listen_port: 9095\n"),
        "{effective}"
    );
    let defaults = print("-print-config=defaults");
    assert!(
        defaults.contains("\n  http_listen_port: 3200\n"),
        "{defaults}"
    );
    assert!(!directory.path().join("data").exists());
}

#[test]
fn listen_address_moves_receivers_and_the_api_but_no_other_listener() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.yaml");
    let receivers = "
distributor:
  receivers:
    otlp: {protocols: {http: {endpoint: 'localhost:1'}}}
    zipkin:
    jaeger: {protocols: {grpc: , thrift_http: , thrift_compact: , thrift_binary: }}";
    std::fs::write(&path, receivers).unwrap();
    let file = format!("--config.file={}", path.display());
    let addresses = |variable: &str, flags: &[&str]| {
        let mut command = spanmill(flags);
        command.arg("--print-config");
        let printed = command.env("SPANMILL_LISTEN_ADDRESS", variable).output();
        let printed = printed.unwrap();
        assert!(printed.status.success(), "{printed:?}");
        let settings = text(&printed.stdout).lines();
        let settings = settings.filter_map(|line| line.trim().split_once(": "));
        let values = settings
            .filter(|(key, _)| *key == "endpoint" || key.ends_with("_listen_address"))
            .map(|(_, value)| value.trim_matches(['"', '\'']))
            .filter(|value| !value.is_empty());
        values.collect::<Vec<_>>().join(" ")
    };
    let cases: [(&str, &str, &[&str], &str); 4] = [
        (
            "empty variable",
            "",
            &[],
            "127.0.0.1 127.0.0.1 127.0.0.1 127.0.0.1:4317 127.0.0.1:4318",
        ),
        (
            "variable",
            "0.0.0.0",
            &[],
            "0.0.0.0 127.0.0.1 127.0.0.1 0.0.0.0:4317 0.0.0.0:4318",
        ),
        (
            "the flag wins",
            "0.0.0.0",
            &["-listen-address=[::1]"],
            "::1 127.0.0.1 127.0.0.1 [::1]:4317 [::1]:4318",
        ),
        (
            "enabled receivers of a file keep their ports",
            "127.0.0.2",
            &[&file],
            "127.0.0.2 127.0.0.1 127.0.0.1 127.0.0.2:1 127.0.0.2:9411 127.0.0.2:14250 \
             127.0.0.2:14268 127.0.0.2:6831 127.0.0.2:6832",
        ),
    ];
    for (name, variable, flags, want) in cases {
        assert_eq!(addresses(variable, flags), want, "{name}");
    }
    let rejected = output(&["--listen-address=0.0.0.0:4317", "--print-config"]);
    assert_eq!(rejected.status.code(), Some(2));
    assert!(text(&rejected.stderr).contains("without a port"));
}

#[test]
fn completion_and_man_page_have_the_flags_of_the_help() {
    let script = output(&["--completion", "fish"]);
    assert!(
        text(&script.stdout).contains("-l config.file"),
        "{script:?}"
    );
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man1");
    assert!(
        output(&["--man-pages", pages.to_str().unwrap()])
            .status
            .success()
    );
    let page = pages.join("spanmill.1");
    let content = std::fs::read_to_string(&page).unwrap();
    for part in ["config.file", "SPANMILL_LISTEN_ADDRESS", ".nf\nPorts, all"] {
        assert!(content.contains(part), "{part}\n{content}");
    }
    let failed = output(&["--man-pages", page.to_str().unwrap()]);
    assert_eq!(failed.status.code(), Some(1));
    assert!(text(&failed.stderr).contains("cannot write man pages to /"));
    let unknown = output(&["--completion", "csh"]);
    assert_eq!(unknown.status.code(), Some(2));
    assert!(text(&unknown.stderr).contains("bash"), "{unknown:?}");
}

#[test]
fn a_port_in_use_exits_with_code_1_and_names_the_setting() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let server = format!(
        "server: {{http_listen_port: {}, grpc_listen_port: 0, admin_listen_port: 0}}",
        address.port()
    );
    let rejected = output(&[&config(&directory, &server)]);
    assert_eq!(rejected.status.code(), Some(1));
    let want = format!(
        "spanmill: server.http_listen_port: cannot listen on {address}, another process listens there"
    );
    assert!(text(&rejected.stderr).contains(&want), "{rejected:?}");
}

#[test]
fn sigterm_and_sigint_shut_down_with_code_0() {
    for signal in [Signal::TERM, Signal::INT] {
        let directory = tempfile::tempdir().unwrap();
        let running = Running::start(&config(&directory, SERVER));
        assert!(Path::new(&directory.path().join("data/lock")).exists());
        running.signal(signal);
        let (code, log) = running.end();
        assert_eq!(code, Some(0), "{log}");
        assert!(log.contains("msg=stopped"), "{log}");
        assert!(log.contains("no tenant has a processor"), "{log}");
    }
}

#[test]
fn a_second_signal_exits_at_once() {
    for (signal, code) in [(Signal::TERM, 143), (Signal::INT, 130)] {
        let directory = tempfile::tempdir().unwrap();
        let running = Running::start(&config(&directory, SERVER));
        // An unfinished request delays the shutdown after the first signal.
        let mut request = TcpStream::connect(running.address("OTLP/HTTP")).unwrap();
        let head = "POST /v1/traces HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
                    expect: 100-continue\r\ncontent-length: 9\r\n\r\n";
        request.write_all(head.as_bytes()).unwrap();
        // The server asks for the body once the handler reads it.
        let mut status_line = [0; 12];
        request.read_exact(&mut status_line).unwrap();
        assert_eq!(&status_line, b"HTTP/1.1 100");
        running.signal(Signal::TERM);
        // The closed port shows that the process has handled the first signal.
        while TcpStream::connect(running.address("OTLP/HTTP")).is_ok() {
            std::thread::yield_now();
        }
        running.signal(signal);
        assert_eq!(running.end().0, Some(code));
    }
}
