//! Job control tests, with an interactive shell on a pseudo-terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::fs::{Mode, OFlags};
use rustix::process::{ioctl_tiocsctty, setsid};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use ticketing_test_support::{Raw, Server, TIMEOUT, wait_until};

use crate::common::{self, CommandRunExt as _, clean};

/// An interactive shell on its own pseudo-terminal.
pub(crate) struct Session {
    shell: Child,
    keyboard: File,
    screen: Arc<Mutex<String>>,
    /// Number of bytes of `screen` that `expect` has consumed.
    seen: usize,
}

impl Session {
    #[allow(unsafe_code, reason = "runs code between fork and exec")]
    pub(crate) fn start(server: &Server) -> Self {
        // rustix has no `OpenptFlags::CLOEXEC` on macOS.
        let close_on_exec = OpenptFlags::from_bits_retain(OFlags::CLOEXEC.bits());
        let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | close_on_exec).unwrap();
        grantpt(&keyboard).unwrap();
        unlockpt(&keyboard).unwrap();
        let name = ptsname(&keyboard, Vec::new()).unwrap();
        // The test process must not acquire the terminal if it is a session leader.
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let tty = || rustix::fs::open(&name, flags, Mode::empty()).unwrap();
        let mut command = clean(Command::new("sh"));
        command.arg("-i").env_remove("ENV").env("HISTFILE", "/dev/null");
        command.stdin(tty()).stdout(tty()).stderr(tty());
        let controlling = tty();
        let new_session = move || Ok(setsid().and_then(|_| ioctl_tiocsctty(&controlling))?);
        // SAFETY: the closure makes two async-signal-safe system calls and does not allocate.
        unsafe { command.pre_exec(new_session) };
        let bin = std::path::Path::new(common::TICKETING).parent().unwrap();
        let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).env("PS1", "$ ").env("TERM", "xterm");
        command.env("TICKETING_SERVERS", server.addr().to_string());
        let shell = command.spawn().unwrap();

        let keyboard = File::from(keyboard);
        let mut output = keyboard.try_clone().unwrap();
        let screen = Arc::new(Mutex::new(String::new()));
        let shown = Arc::clone(&screen);
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                shown.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..count]));
            }
        });
        let mut session = Self { shell, keyboard, screen, seen: 0 };
        session.expect("$ ");
        // Disable echo, so that input is not mistaken for output.
        session.line("stty -echo");
        session.expect("$ ");
        session
    }

    pub(crate) fn keys(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    pub(crate) fn line(&mut self, text: &str) {
        self.keys(&format!("{text}\n"));
    }

    /// Types a line and waits for the expected output.
    #[track_caller]
    pub(crate) fn enter(&mut self, line: &str, shown: &str) {
        self.line(line);
        self.expect(shown);
    }

    /// Presses Ctrl-C and waits for the prompt, because the shell discards type-ahead when its job
    /// is interrupted.
    #[track_caller]
    fn interrupt(&mut self) {
        self.keys(CTRL_C);
        self.expect("$ ");
    }

    /// Waits for `text` to appear after the output consumed so far.
    #[track_caller]
    pub(crate) fn expect(&mut self, text: &str) {
        let start = std::time::Instant::now();
        loop {
            let screen = self.screen.lock().unwrap().clone();
            if let Some(at) = screen[self.seen..].find(text) {
                self.seen += at + text.len();
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "no {text:?} after {:?} in:\n{screen}", self.seen);
            thread::sleep(std::time::Duration::from_millis(5));
        }
    }

    /// The output that `expect` has consumed.
    pub(crate) fn consumed(&self) -> String {
        self.screen.lock().unwrap()[..self.seen].to_owned()
    }

    /// Checks the exit code of the last command.
    #[track_caller]
    fn expect_code(&mut self, code: u8) {
        self.line("echo code:$?.");
        self.expect(&format!("code:{code}."));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

pub(crate) const CTRL_C: &str = "\x03";
pub(crate) const CTRL_Z: &str = "\x1a";
const ASK: &str = "sh -c 'echo ready; read word; echo got:$word'";

/// Starts a server and a shell whose `ticketing` is configured for it.
fn setup() -> (Server, Session) {
    let server = Server::start(&[]);
    let session = Session::start(&server);
    (server, session)
}

#[test]
fn interactive_command_gets_the_terminal() {
    let (_server, mut session) = setup();
    session.enter(&format!("ticketing hold k -- {ASK}"), "ready");
    session.enter("hello", "got:hello");
    session.expect_code(0);
    // The shell gets the terminal back.
    session.line("read word; echo \"shell:$word\"");
    session.enter("again", "shell:again");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn command_starts_in_the_foreground() {
    let (_server, mut session) = setup();
    // Fields 5 and 8 of /proc/PID/stat are the process group and the terminal's foreground group.
    let script = "read stat < /proc/$$/stat; set -- $stat; [ $5 = $8 ] && echo in front";
    for args in ["hold k", "elect k --value v"] {
        let line = format!("ticketing {args} -- sh -c '{script}'");
        for line in [format!("{line} | cat"), format!("({line}; :)"), line] {
            session.enter(&line, "in front");
            session.expect_code(0);
        }
    }
}

#[test]
fn caller_is_interrupted_only_by_the_terminal() {
    let (_server, mut session) = setup();
    let line = |script| {
        format!(
            "(trap 'seen=yes' INT; ticketing hold a -- ticketing hold b -- sh -c '{script}'; echo $?:$seen.)"
        )
    };
    session.enter(&line("exit 130"), "130:.");
    session.enter(&line("kill -INT 0"), "130:.");
    session.enter(&line("trap \"exit 3\" INT; echo ready; while :; do sleep 0.01; done"), "ready");
    session.keys(CTRL_C);
    session.expect("3:yes.");
}

/// Runs `script` in `sh`, in a directory in which the file `job` contains `job`.
fn start_script(script: &str, job: &str) -> (Server, Session, tempfile::TempDir) {
    let ((server, mut session), dir) = (setup(), tempfile::tempdir().unwrap());
    std::fs::write(dir.path().join("script"), format!("{script}; echo went-on:$?.")).unwrap();
    std::fs::write(dir.path().join("job"), job).unwrap();
    session.line(&format!("cd {}; sh script", dir.path().display()));
    (server, session, dir)
}

const IDLE: &str = "echo ready; while [ -e job ]; do sleep 0.05; done";

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn concurrent_caller_keeps_the_terminal() {
    let ask = format!("read line; {ASK} < /dev/tty; rm job");
    for script in [
        format!("ticketing hold k -- sh job | ({ask})"),
        format!("ticketing hold k -- sh job | cat | ({ask})"),
        format!(
            "ticketing hold k -- sh job < /dev/tty > out & until [ -s out ]; do sleep 0.05; done; ({ask}) < out; wait"
        ),
        "stty tostop; ticketing hold k -- echo ready | cat; read word; echo got:$word".to_owned(),
    ] {
        let (_server, mut session, _dir) = start_script(&script, IDLE);
        session.expect("ready");
        session.enter("hello", "got:hello");
        session.expect("went-on:0.");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn ctrl_c_reaches_a_parallel_caller_before_the_command_exits() {
    let script = "xargs -a /dev/null -P 2 ticketing hold k -- sh job";
    let (_server, mut session, _dir) = start_script(script, &format!("trap '' INT; {IDLE}"));
    session.expect("ready");
    session.interrupt();
    session.expect_code(130);
}

#[test]
fn ctrl_c_that_an_interactive_command_handles_spares_the_caller() {
    // `ticketing` forwards SIGUSR1 only after it has handled the earlier Ctrl-C.
    let job = format!("stty -icanon < /dev/tty; trap 'kill -USR1 $PPID' INT; trap 'exit 0' USR1; {IDLE}");
    for stdin in ["", "< /dev/null"] {
        let script = format!("trap exit INT; ticketing hold k -- sh job {stdin}");
        let (_server, mut session, _dir) = start_script(&script, &job);
        session.expect("ready");
        session.keys(CTRL_C);
        session.expect("went-on:0.");
    }
}

#[test]
fn ctrl_c_after_a_prompt_reaches_the_caller_unless_the_command_resumes() {
    // `ticketing` checks the terminal between any two signals that it forwards.
    let functions = "ping() { got=; kill -USR1 $PPID; until [ $got ]; do sleep 0.01; done; }; trap got=1 USR1
        mode() { ping; stty $1 < /dev/tty; ping; ping; }; prompt() { mode -icanon; mode icanon; }";
    for (before, after, shown) in [
        ("prompt", "exit 1", "seen:yes."),
        ("prompt", "exit 0", "seen:yes."),
        ("mode -icanon", "mode icanon; exit 1", "seen:yes."),
        ("prompt", "prompt; exit 0", "seen:."),
    ] {
        for stdin in ["", "< /dev/null"] {
            let script = format!("trap seen=yes INT; ticketing hold k -- sh job {stdin}; echo seen:$seen.");
            let job = format!("{functions}; {before}; trap 'rm job' INT; {IDLE}; {after}");
            let (_server, mut session, _dir) = start_script(&script, &job);
            session.expect("ready");
            session.keys(CTRL_C);
            session.expect(shown);
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn keys_at_the_prompt_of_a_locked_shell_affect_nothing_else() {
    let (_server, mut session, dir) =
        start_script("PS1=locked: ticketing hold k -- sh -i", &format!("{IDLE}; echo finished"));
    session.expect("locked:");
    session.enter("sh job > out &", "locked:");
    common::first_line(&dir.path().join("out"));
    session.keys(CTRL_Z);
    session.keys(CTRL_C);
    session.expect("locked:");
    session.enter("sleep 0.3; rm job; wait; cat out; exit 0", "finished");
    session.expect("went-on:0.");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn ctrl_c_reaches_a_foreground_command_that_left_the_group() {
    let line = "ticketing hold k --foreground -- timeout 100 sh -c 'echo ready; exec sleep 100'";
    let (_server, mut session) = setup();
    for line in [line.to_owned(), format!("(trap : INT; {line}; exit)")] {
        session.enter(&line, "ready");
        session.interrupt();
        session.expect_code(130);
    }
}

#[test]
fn ctrl_z_does_not_block_a_drain() {
    let job = format!(
        "trap '' TERM; (while kill -0 $$ 2>&-; do sleep 0.05; done; sleep 0.2; {ASK} < /dev/tty) &
        trap - TERM; kill $PPID; wait"
    );
    let (_server, mut session, _dir) = start_script("ticketing hold k -- sh job", &job);
    session.expect("ready");
    session.keys(CTRL_Z);
    session.enter("hello", "went-on:143.");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn ignored_ctrl_c_is_not_forwarded() {
    let job = "stty -echo; timeout 100 sh -c 'echo ready; sleep 1'; exit";
    let (_server, mut session, _dir) = start_script("trap '' INT; ticketing hold k -- sh job", job);
    session.expect("ready");
    session.keys(CTRL_C);
    session.expect("went-on:0.");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn script_regains_the_terminal_after_ticketing_is_killed() {
    let (_server, mut session) = setup();
    let wait = "until set -- $(cat /proc/self/stat); [ $5 = $8 ]; do sleep 0.05; done; echo in front";
    session.enter(&format!("(ticketing hold k -- sh -c 'kill -KILL $PPID; sleep 100'; {wait})"), "in front");

    // On a busy host, the guard may first run after the kill. Linux appends " (deleted)" to the path of a removed
    // program, so a script with that name starts as the guard, and can delay it.
    let dir = tempfile::tempdir().unwrap();
    let delay = "[ $1 != __guard ] || until [ -e killed ] || [ ! -e \"$0\" ]; do sleep 0.05; done";
    let script = format!("#!/bin/sh\n{delay}\nexec '{}' \"$@\"\n", common::TICKETING);
    std::fs::write(dir.path().join("script"), script).unwrap();
    session.line(&format!("cd '{}'; cp '{}' copy", dir.path().display(), common::TICKETING));
    session.line("exec 9< copy; rm copy; install script 'copy (deleted)'");
    let hold = "/proc/self/fd/9 hold late -- sh -c 'kill -KILL $PPID; sleep 100'";
    session.enter(&format!("({hold}; code=$?; touch killed; {wait}:$code.)"), "in front:137.");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn command_starts_with_an_empty_signal_mask() {
    let (_server, mut session) = setup();
    session.enter("ticketing hold k -- grep SigBlk /proc/self/status", "SigBlk:\t0000000000000000");
    session.expect_code(0);
}

#[test]
fn ctrl_c_reaches_the_command() {
    let (_server, mut session) = setup();
    session.enter("ticketing hold k -- sh -c 'echo ready; exec sleep 1000'", "ready");
    session.interrupt();
    session.expect_code(130);
    session.line("ticketing hold k --wait 0 -- true");
    session.expect_code(0);
}

/// The command's own exit code cannot report that the filter was interrupted.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn ctrl_c_fails_a_command_whose_background_process_is_still_running() {
    let (_server, mut session) = setup();
    // It waits until its process group has left the foreground.
    let filter = "while read -ra stat < /proc/self/stat; [ ${stat[4]} = ${stat[7]} ]; do sleep 0.01; done";
    session
        .enter(&format!("ticketing hold k -- bash -c ': >({filter}; echo ready; exec sleep 1000)'"), "ready");
    session.interrupt();
    session.expect_code(114);
}

/// The terminal signals only the foreground group, and `timeout` creates another.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn ctrl_c_reaches_and_awaits_other_groups() {
    let (_server, mut session) = setup();
    let dir = tempfile::tempdir().unwrap();
    let step = r#"trap 'trap "" INT; sleep 1; echo drained; exit' INT; echo ready; while [ -e step ]; do sleep 0.1; done"#;
    std::fs::write(dir.path().join("step"), step).unwrap();
    session.enter(&format!("cd {}", dir.path().display()), "$ ");
    session.enter("ticketing hold k -- sh -c 'read word; timeout 1h sh step & wait'\n", "ready");
    session.keys(CTRL_C);
    session.expect("drained");
    session.expect("$ ");
    session.expect_code(130);
}

#[test]
fn ctrl_c_aborts_an_enclosing_script() {
    let (_server, mut session) = setup();
    session.enter("sh -c 'ticketing hold k -- sh -c \"echo ready; exec sleep 1000\"; echo went-on'", "ready");
    session.interrupt();
    session.expect_code(130);
    assert!(!session.screen.lock().unwrap().contains("went-on"));
}

#[test]
#[ignore = "requires bash and dash"]
fn ctrl_c_aborts_bash_and_dash_scripts() {
    let server = Server::start(&[]);
    // In the first step, a child prints `ready`, because a shell misses a SIGINT that arrives while it spawns one.
    let steps = ["sh -c \"(echo ready; exec sleep 1000); :\"", "sh -c \"echo ready; read word; :\""];
    for shell in ["bash", "dash"] {
        for step in steps {
            let mut session = Session::start(&server);
            session.enter(&format!("{shell} -c 'ticketing hold k -- {step}; echo went-on'"), "ready");
            session.interrupt();
            session.expect_code(130);
            assert!(!session.screen.lock().unwrap().contains("went-on"), "{shell}: {step}");
        }
    }
}

/// As without the lock, `bash` continues after a command that was not killed by SIGINT.
#[test]
#[ignore = "requires bash"]
fn command_that_handles_ctrl_c_sets_the_exit_code() {
    let (_server, mut session) = setup();
    let step = "sh -c \"trap \\\"exit 3\\\" INT; echo ready; while :; do sleep 0.01; done\"";
    session.enter(&format!("bash -c 'ticketing hold k -- {step}; echo went-on:$?.'"), "ready");
    session.keys(CTRL_C);
    session.expect("went-on:3.");
    session.expect_code(0);
}

#[test]
fn ctrl_z_stops_the_job_and_fg_continues_it() {
    let server = Server::start(&[]);
    let command = "ticketing hold k -- sh -c 'echo ready; for n in 1 2; do read word; echo got:$word; done'";
    let in_a_script = format!("sh -c \"{}; :\"", command.replace('$', "\\$"));
    for line in [command, &in_a_script] {
        let mut session = Session::start(&server);
        session.enter(line, "ready");
        // Wait until the terminal has been lent: the accompanying SIGCONT would undo a concurrent Ctrl-Z.
        session.enter("first", "got:first");
        session.keys(CTRL_Z);
        session.expect("Stopped");
        session.enter("echo shell:$((40 + 2))", "shell:42");
        session.line("fg");
        session.enter("hello", "got:hello");
        session.expect_code(0);
    }
}

#[test]
fn stopped_job_exits_when_its_terminal_closes() {
    let (server, mut session) = setup();
    session.enter("ticketing hold --keep 0 k --lease 250 -- sh -c 'echo pid:$$.; exec cat'", "pid:");
    // Once the command has the terminal, no pending SIGCONT can undo the Ctrl-Z.
    session.enter("hello", "hello");
    session.keys(CTRL_Z);
    session.expect("Stopped");
    let screen = session.screen.lock().unwrap().clone();
    let pid = screen.split_once("pid:").unwrap().1.split_once('.').unwrap().0.to_owned();
    drop(session);
    common::wait_gone(&pid);
    // The lock was released too.
    let mut next = common::ticketing(&server);
    next.run_with(["hold", "k", "--wait", "20", "--", "true"]).expect(0);
}

#[test]
fn ctrl_z_stops_a_command_that_does_not_use_the_terminal() {
    let (_server, mut session) = setup();
    let command = "ticketing hold k -- sh -c 'echo ready >&2; while [ ! -e $0 ]; do sleep 0.01; done'";
    let dir = tempfile::tempdir().unwrap();
    let stop = dir.path().join("stop");
    // With another stdin, the terminal is not lent.
    session.enter(&format!("true | {command} {} | cat", stop.display()), "ready");
    session.keys(CTRL_Z);
    session.expect("Stopped");
    session.line("bg");
    std::fs::write(&stop, "").unwrap();
    session.enter("wait; echo all:done", "all:done");
}

#[test]
fn background_job_that_reads_the_terminal_stops_until_fg() {
    let (_server, mut session) = setup();
    session.enter(&format!("ticketing hold k -- {ASK} &"), "ready");
    // The shell reports the stop before its next prompt.
    wait_until("the job has stopped", TIMEOUT, || {
        session.line("jobs");
        thread::sleep(std::time::Duration::from_millis(50));
        session.screen.lock().unwrap().contains("Stopped")
    });
    session.line("fg");
    session.enter("hello", "got:hello");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn pipeline_gets_the_terminal_on_demand() {
    let (_server, mut session) = setup();
    session.line("true | ticketing hold k -- timeout --foreground 1h sh -c 'echo ready >&2; read word < /dev/tty; echo got:$word' | cat");
    session.expect("ready");
    session.enter("hello", "got:hello");
    session.expect_code(0);
}

#[test]
fn terminal_modes_are_restored_after_a_kill() {
    let (_server, mut session) = setup();
    session.line("stty echo");
    session.line(
        "ticketing hold --keep 0 k --lease 2 -- sh -c 'trap \"\" TERM; stty raw -echo; while :; do sleep 0.01; done'",
    );
    session.expect("command terminated: the lease");
    session.expect_code(106);
    session.line("stty -a | tr ' ;' '\\n\\n' | grep -x -e icanon -e echo | tr '\\n' '+'; echo .");
    session.expect("icanon+echo+.");
}

#[test]
fn queue_position_is_shown() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 60);
    let mut session = Session::start(&server);
    session.enter("ticketing hold k -- echo my turn", "waiting for \"k\": 1 of 1 in the queue");
    holder.release_held("k", token);
    session.expect("my turn");
    session.expect_code(0);
}

#[test]
fn waiter_that_shares_the_terminal_erases_nothing() {
    let (server, mut session) = setup();
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 250);
    session.line(
        "stty echo; ticketing hold k -- true & echo a b | xargs -n 1 -P 2 ticketing hold k -- true; wait",
    );
    (0..2).for_each(|_| session.expect("waiting for \"k\""));
    holder.release_held("k", token);
    session.expect_code(0);
    assert!(!session.consumed().contains("\x1b[2K"), "{:?}", session.consumed());
}

#[test]
fn progress_names_an_unreachable_server() {
    let (_server, mut session) = setup();
    let addr = common::unused_addr();
    session.line(&format!("ticketing hold k --server {addr} -- true"));
    session.expect(&format!("waiting for a server: {addr}: cannot connect"));
    session.interrupt();
}

#[test]
fn terminal_output_defaults_to_text() {
    let (_server, mut session) = setup();
    session.enter("ticketing acquire k", "release");
    session.expect("ticketing release k --token ");
    session.enter("ticketing acquire k --wait 0", "ticketing: ");
    session.expect_code(102);
    session.enter("ticketing acquire k --wait 0 --json", "{\"");
    session.enter("ticketing ping", "leader");
    session.enter("ticketing bench sequential --cycles 10", "cycles/s");
}

/// The system reports such a group and its session with the ID 0.
#[test]
#[ignore = "requires root"]
fn a_job_can_belong_to_another_pid_namespace() {
    let server = Server::start(&[]);
    let mut session = Session::start(&server);
    for (arguments, shown) in [
        ("hold k -- true", "needs --foreground\r\ncode 0"),
        ("hold k --foreground -- true", "code 0"),
        ("hold k -- true | cat", "code 0"),
        ("hold k --foreground -- ticketing hold k --wait 2 -- true", "code 102"),
    ] {
        let script = format!("set -o pipefail; ticketing {arguments}; echo code $?");
        session.enter(&format!("unshare --pid --fork --mount-proc bash -c '{script}'"), shown);
        session.expect("$ ");
    }
    let reader = "sh -c 'echo ready; read word; echo got $word'";
    session.enter(
        &format!("unshare --pid --fork --mount-proc ticketing hold k --foreground -- {reader}"),
        "ready",
    );
    session.enter("input", "got input");
}

#[test]
#[ignore = "requires root"]
fn the_first_process_of_a_container_exits_with_the_code_of_its_signal() {
    let server = Server::start(&[]);
    let mut session = Session::start(&server);
    for (signal, code) in [("INT", 130), ("TERM", 143), ("HUP", 129)] {
        let hold = format!("ticketing hold k -- sh -c 'kill -{signal} $PPID; exec sleep 60'");
        let line = format!("unshare --pid --fork --mount-proc setsid {hold}; echo code $?");
        session.enter(&line, &format!("code {code}"));
    }
}
