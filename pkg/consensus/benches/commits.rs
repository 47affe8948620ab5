//! Measures the collections that three processes commit in a second, over loopback and with real files.
//!
//! Run `cargo bench -p spanmill-consensus`. `TMPDIR` selects the disk. Each process is a voter and the home of a third
//! of the tenants. Calls are frames on plain TCP, and gossip goes through files.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, io};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use spanmill_consensus::{
    Announcement, Answer, Claim, Collection, Command, Config, Log, Member, Operation, Outcome,
    Role, Standing, Transport,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

const NAMES: [&str; 3] = [
    "spanmill-generator-0",
    "spanmill-generator-1",
    "spanmill-generator-2",
];
const TENANTS_EACH: usize = 33_334;
const ROUNDS: usize = 10;
/// The number of commands that a process has in flight.
const WINDOW: usize = 500;
const POLL: Duration = Duration::from_millis(100);

struct Loopback {
    directory: PathBuf,
    idle: Arc<Mutex<BTreeMap<PathBuf, Vec<TcpStream>>>>,
}

impl Transport for Loopback {
    fn call(&self, to: &str, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        let (address, idle) = (
            self.directory.join(to).with_extension("address"),
            self.idle.clone(),
        );
        Box::pin(async move {
            let pooled = idle.lock().get_mut(&address).and_then(Vec::pop);
            let mut stream = match pooled {
                Some(stream) => stream,
                None => TcpStream::connect(fs::read_to_string(&address)?).await?,
            };
            write_frame(&mut stream, &request).await?;
            let response = read_frame(&mut stream).await?;
            idle.lock().entry(address).or_default().push(stream);
            Ok(response)
        })
    }
}

fn main() {
    if let [_, flag, directory, name] = &env::args().collect::<Vec<_>>()[..]
        && flag == "--node"
    {
        return run_node(Path::new(directory), name);
    }
    let directory = tempfile::tempdir().unwrap();
    let mut children = NAMES.map(|name| {
        let mut command = std::process::Command::new(env::current_exe().unwrap());
        command
            .arg("--node")
            .arg(directory.path())
            .arg(name)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap()
    });
    let [start, end] = ["claimed", "done"].map(|stage| {
        while !have_reached(directory.path(), stage) {
            assert!(
                children
                    .iter_mut()
                    .all(|it| it.try_wait().unwrap().is_none()),
                "a node has failed"
            );
            std::thread::sleep(POLL / 10);
        }
        Instant::now()
    });
    let tenants = NAMES.len() * TENANTS_EACH;
    println!(
        "{tenants} tenants: {:.0} collections a second",
        (tenants * ROUNDS) as f64 / (end - start).as_secs_f64()
    );
    for mut child in children {
        child.wait().unwrap();
    }
}

fn have_reached(directory: &Path, stage: &str) -> bool {
    NAMES
        .iter()
        .all(|name| directory.join(name).with_extension(stage).exists())
}

#[tokio::main(flavor = "current_thread")]
async fn run_node(directory: &Path, name: &str) {
    // It ends when its parent closes the pipe.
    std::thread::spawn(|| std::process::exit(io::read_to_string(io::stdin()).is_err().into()));
    let (file, listener) = (
        directory.join(name),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    fs::write(
        file.with_extension("address"),
        listener.local_addr().unwrap().to_string(),
    )
    .unwrap();
    let transport = Loopback {
        directory: directory.to_owned(),
        idle: Arc::default(),
    };
    let log = Log::start(
        Config::new(name.to_owned(), Role::Generator),
        file,
        Arc::new(transport),
    )
    .unwrap();
    tokio::join!(
        serve(&log, listener),
        gossip(&log, directory, name),
        collect(&log, directory, name)
    );
}

async fn collect(log: &Log, directory: &Path, name: &str) {
    while log.status().leader.is_none() {
        sleep(POLL).await;
    }
    let (file, mut waits) = (directory.join(name), Vec::new());
    let claim = |it| {
        Command::new(
            format!("{name}-{it}"),
            0,
            Operation::Claim(Claim {
                lowest_term: 1 << 60,
                ends_reservation: false,
            }),
        )
    };
    let mut commands: Vec<_> = (0..TENANTS_EACH).map(claim).collect();
    for window in commands.chunks_mut(WINDOW) {
        for (answer, command) in decide(log, window).await.into_iter().zip(window) {
            command.term = answer.record.unwrap().term;
        }
    }
    fs::write(file.with_extension("claimed"), "").unwrap();
    while !have_reached(directory, "claimed") {
        sleep(POLL).await;
    }
    for number in 0..ROUNDS as u64 {
        let collection = Collection {
            number,
            last_sample_ms: 1 << 41,
            holder: Some(name.to_owned()),
            reserved_ms: 0,
        };
        for window in commands.chunks_mut(WINDOW) {
            window
                .iter_mut()
                .for_each(|it| it.operation = Some(Operation::Commit(collection.clone())));
            let start = Instant::now();
            decide(log, window).await;
            waits.push(start.elapsed());
        }
    }
    waits.sort();
    println!(
        "{name}: median wait {:.0?}, longest {:.0?}, term {}, file of {} MiB",
        waits.get(waits.len() / 2).unwrap(),
        waits.last().unwrap(),
        log.status().term,
        fs::metadata(&file).unwrap().len() >> 20
    );
    fs::write(file.with_extension("done"), "").unwrap();
}

async fn decide(log: &Log, commands: &[Command]) -> Vec<Answer> {
    let (number, mut answers) = (log.status().log.unwrap().number(), Vec::new());
    for command in commands {
        log.submit(number, command.clone());
    }
    while answers.len() < commands.len() {
        log.answered().await;
        answers.extend(log.take_answers().into_iter().map(|it| it.1.unwrap()));
    }
    assert!(answers.iter().all(|it| it.outcome() == Outcome::Accepted));
    answers
}

async fn gossip(log: &Log, directory: &Path, own: &str) {
    let path = |name: &str, kind| directory.join(name).with_extension(kind);
    loop {
        fs::write(path(own, "new"), log.announcement().encode_to_vec()).unwrap();
        fs::rename(path(own, "new"), path(own, "gossip")).unwrap();
        let members = NAMES.map(|name| Member {
            name: name.to_owned(),
            zone: String::new(),
            role: Role::Generator,
            standing: Standing::Present,
            announcement: Announcement::decode(
                &*fs::read(path(name, "gossip")).unwrap_or_default(),
            )
            .unwrap(),
        });
        log.set_members(members.into());
        if own == NAMES[0]
            && log.status().log.is_none()
            && let Some(founding) = log.plan(0).filter(|it| it.voters().count() == NAMES.len())
        {
            log.adopt(&founding);
        }
        sleep(POLL).await;
    }
}

async fn serve(log: &Log, listener: TcpListener) {
    let mut connections = JoinSet::<io::Result<()>>::new();
    loop {
        let (log, (mut stream, _)) = (log.clone(), listener.accept().await.unwrap());
        connections.spawn(async move {
            loop {
                let response = log.answer(read_frame(&mut stream).await?).await;
                write_frame(&mut stream, &response.map_err(io::Error::other)?).await?;
            }
        });
    }
}

async fn write_frame(stream: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream
        .write_all(&[&(bytes.len() as u32).to_be_bytes(), bytes].concat())
        .await
}

async fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut bytes = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}
