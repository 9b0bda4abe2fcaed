//! Runs the `ticketing` binary against a real server or a deliberately faulty one.

use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use nix::libc;
use nix::sys::signal::SigSet;
use serde_json::Value;
use ticketing_protocol::frame::{Request, RequestDecoder, Response};
use ticketing_protocol::{Extensions, Key};
use ticketing_test_support::{Server, TIMEOUT, free_addr, wait_until};

pub(crate) const TICKETING: &str = env!("CARGO_BIN_EXE_ticketing");

/// `ticketing` with no inherited settings.
pub(crate) fn bare() -> Command {
    clean(Command::new(TICKETING))
}

/// `ticketing` configured for this server.
pub(crate) fn ticketing(server: &Server) -> Command {
    at(server.addr())
}

/// `ticketing` configured for this address.
pub(crate) fn at(addr: SocketAddr) -> Command {
    let mut command = bare();
    command.env("TICKETING_SERVERS", addr.to_string());
    command
}

/// A shell script in which `$TICKETING` is the binary, configured for this server.
pub(crate) fn shell(server: &Server, script: &str) -> Command {
    let mut command = clean(Command::new("sh"));
    command.args(["-c", script]);
    command.env("TICKETING_SERVERS", server.addr().to_string()).env("TICKETING", TICKETING);
    command
}

/// Isolates a command from the test process: no `TICKETING*` variables, default signal state, and
/// captured output.
pub(crate) fn clean(mut command: Command) -> Command {
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("TICKETING")) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    reset_signals(&mut command);
    command
}

/// Starts the command with default signal dispositions and an empty signal mask.
///
/// Both are inherited across exec. `nohup` ignores SIGHUP, a background job of a script ignores
/// SIGINT and SIGQUIT, and `ticketing` deliberately leaves ignored signals ignored.
#[allow(unsafe_code, reason = "runs code between fork and exec")]
pub(crate) fn reset_signals(command: &mut Command) {
    /// The highest signal number on Linux.
    const MAX_SIGNAL: libc::c_int = 64;
    let reset = || {
        for signal in 1..=MAX_SIGNAL {
            // SAFETY: `SIG_DFL` installs no handler. The call fails harmlessly for signals that cannot be changed.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
        Ok(SigSet::empty().thread_set_mask()?)
    };
    // SAFETY: the closure makes only async-signal-safe calls and does not allocate.
    unsafe { command.pre_exec(reset) };
}

/// The exit status and output of a finished process.
#[derive(Debug)]
pub(crate) struct Run {
    /// The exit code, as a shell reports it in `$?`.
    pub(crate) code: i32,
    /// The signal that killed the process, if any.
    pub(crate) signal: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) took: Duration,
}

impl Run {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    #[track_caller]
    pub(crate) fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{self:?}");
        self
    }
}

/// A running process. Killed on drop.
#[derive(Debug)]
pub(crate) struct Running {
    child: Option<Child>,
    started: Instant,
}

impl Running {
    pub(crate) fn pid(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(self.child.as_ref().unwrap())
    }

    #[track_caller]
    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(self.pid(), signal).unwrap();
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.as_mut().unwrap().try_wait().unwrap().is_none()
    }

    /// Waits for the process to exit and for every process that shares its output pipes to close them.
    #[track_caller]
    pub(crate) fn finish(mut self) -> Run {
        let mut child = self.child.take().unwrap();
        let stdout = read_to_end(child.stdout.take().unwrap());
        let stderr = read_to_end(child.stderr.take().unwrap());
        let status = loop {
            if let Some(status) = child.try_wait().unwrap() {
                break status;
            }
            if self.started.elapsed() > TIMEOUT * 2 {
                child.kill().unwrap();
                child.wait().unwrap();
                panic!(
                    "the process did not exit: {:?} {:?}",
                    stdout.recv_timeout(TIMEOUT),
                    stderr.recv_timeout(TIMEOUT)
                );
            }
            thread::sleep(Duration::from_millis(2));
        };
        let took = self.started.elapsed();
        let signal = status.signal();
        let code = status.code().or(signal.map(|signal| 128 + signal));
        let collect = |output: Receiver<String>| {
            output.recv_timeout(TIMEOUT).expect("a leftover process holds the output pipe open")
        };
        Run { code: code.unwrap(), signal, stdout: collect(stdout), stderr: collect(stderr), took }
    }
}

fn read_to_end(mut output: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut text = String::new();
        output.read_to_string(&mut text).unwrap();
        // The receiver is gone if the test has already failed.
        let _ = sender.send(text);
    });
    receiver
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

pub(crate) trait CommandRunExt {
    fn start(&mut self) -> Running;

    /// Runs the command to completion.
    #[track_caller]
    fn run(&mut self) -> Run {
        self.start().finish()
    }

    /// Runs the command to completion with these arguments.
    #[track_caller]
    fn run_with<A: AsRef<OsStr>>(&mut self, args: impl IntoIterator<Item = A>) -> Run;
}

impl CommandRunExt for Command {
    fn start(&mut self) -> Running {
        let started = Instant::now();
        Running { child: Some(self.spawn().unwrap()), started }
    }

    #[track_caller]
    fn run_with<A: AsRef<OsStr>>(&mut self, args: impl IntoIterator<Item = A>) -> Run {
        self.args(args).run()
    }
}

/// Waits until the file contains a complete line, and returns that line.
#[track_caller]
pub(crate) fn first_line(path: &Path) -> String {
    let read = || fs::read_to_string(path).unwrap_or_default();
    wait_until(&format!("a line in {}", path.display()), TIMEOUT, || read().contains('\n'));
    read().lines().next().unwrap().to_owned()
}

/// Writes an executable file from a child process. If this process opened the file, processes that
/// other tests fork would inherit the descriptor, and executing the file would fail with `ETXTBSY`.
#[track_caller]
pub(crate) fn write_program(path: &Path, content: &str) {
    let script = r#"printf %s "$1" > "$2" && chmod 755 "$2""#;
    clean(Command::new("sh")).args(["-c", script, "sh", content]).arg(path).run().expect(0);
}

/// The process state letter, or `None` if the process is gone or a zombie.
pub(crate) fn state(pid: &str) -> Option<char> {
    let state = if cfg!(target_os = "linux") {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()?
    } else {
        clean(Command::new("ps")).run_with(["-o", "state=", "-p", pid]).stdout.trim().chars().next()?
    };
    (state != 'Z' && state != 'X').then_some(state)
}

#[track_caller]
pub(crate) fn wait_gone(pid: &str) {
    wait_until(&format!("process {pid} exits"), TIMEOUT, || state(pid).is_none());
}

/// Returns the PID of the guard of a running `ticketing hold`.
pub(crate) fn guard_of(running: &Running) -> String {
    let supervisor = running.pid().as_raw_pid().to_string();
    let parent = format!("\nPPid:\t{supervisor}\n");
    let is_guard = |pid: &String| {
        let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        read("status").contains(&parent) && read("cmdline").contains("__guard")
    };
    let mut guard = None;
    wait_until("the guard has started", TIMEOUT, || {
        guard = if cfg!(target_os = "linux") {
            let entries = fs::read_dir("/proc").unwrap().map_while(Result::ok);
            entries.filter_map(|entry| entry.file_name().into_string().ok()).find(is_guard)
        } else {
            let found = clean(Command::new("pgrep")).run_with(["-P", &supervisor, "-f", "__guard"]);
            found.stdout.lines().next().map(str::to_owned)
        };
        guard.is_some()
    });
    guard.unwrap()
}

/// The sorted field names of a JSON object.
pub(crate) fn keys(value: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = value.as_object().unwrap().keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys
}

/// A loopback address with no listener.
pub(crate) fn unused_addr() -> SocketAddr {
    free_addr()
}

/// How a faulty server handles an acquire.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// Grants the lock even if it is already held.
    GrantToAll,
    /// Closes the connection without responding.
    HangUp,
    /// Never responds.
    StaySilent,
    /// Responds with a grant for a different key.
    GrantAnother,
}

/// Starts a server that completes the handshake and then shows the given fault.
pub(crate) fn faulty_server(fault: Fault) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || serve(stream, fault));
        }
    });
    addr
}

fn serve(mut stream: TcpStream, fault: Fault) -> Option<()> {
    let addr = stream.local_addr().ok()?;
    stream.write_all(b"TICKETING/1 AAAAAAAAAAAAAAAAAAAAAA\n").ok()?;
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    reader.read_line(&mut String::new()).ok()?;
    stream.write_all(format!("L{addr}\n").as_bytes()).ok()?;

    let mut decoder = RequestDecoder::with(Extensions::NONE);
    loop {
        let mut responses = Vec::new();
        let mut hang_up = false;
        let bytes = reader.fill_buf().ok()?.to_vec();
        if bytes.is_empty() {
            return None;
        }
        reader.consume(bytes.len());
        decoder
            .feed(&bytes, |frame| match (frame, fault) {
                (Request::Acquire { .. }, Fault::HangUp) => hang_up = true,
                (Request::Acquire { owner, key, .. }, Fault::GrantToAll) => {
                    Response::Granted { token: owner | 1, owner, key }.encode(&mut responses);
                }
                (Request::Acquire { owner, .. }, Fault::GrantAnother) => {
                    let key = Key::new("another").unwrap();
                    Response::Granted { token: 1, owner, key }.encode(&mut responses);
                }
                (Request::Release { token, key }, _) => {
                    Response::Released { token, key }.encode(&mut responses);
                }
                _ => {}
            })
            .ok()?;
        if hang_up {
            // Closing with unread or in-flight requests would send a TCP reset.
            stream.shutdown(Shutdown::Write).ok()?;
            io::copy(&mut reader, &mut io::sink()).ok()?;
            return None;
        }
        stream.write_all(&responses).ok()?;
    }
}
