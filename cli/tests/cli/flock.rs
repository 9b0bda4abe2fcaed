//! Runs the same commands under `flock` and `ticketing hold`. Output and exit status must agree, except for the
//! differences that the man page lists.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::thread;

use rustix::process::{Pid, getpgid, kill_process, kill_process_group};
use ticketing_test_support::{Server, Signal, TIMEOUT, wait_until};

use self::Context::{NoTerminal, Pipeline, Script, ScriptPipeline, Terminal};
use self::Step::{Expect, Kill, KillJob, Stopped, Type};
use crate::common::{CommandRunExt as _, TICKETING, bare, first_line, shell, state};
use crate::terminal::{CTRL_C, CTRL_Z, Session};

const SCRIPTS: [(&str, &str); 10] = [
    ("ask", "echo ready; read word; echo got:$word; exit 3"),
    ("ask-tty", "exec < /dev/tty; stty -echo; echo ready; read word; echo got:$word"),
    // Like Ansible, this prompts only if its group (field 5) is in the foreground (field 8).
    ("confirm", "read stat < /proc/$$/stat; set -- $stat; [ $5 = $8 ] && exec sh ask; echo skipped"),
    ("idle", "echo $PPID > wrapper; echo ready; exec sleep 100"),
    ("suspend", "echo $PPID $$ > wrapper; exec sh ask"),
    ("catch", "trap 'exit 4' INT; echo ready; while [ -e catch ]; do sleep 0.05; done"),
    ("outlive", "echo $PPID > wrapper; while kill -0 $PPID 2>&-; do sleep 0.05; done; echo alive"),
    // Two of these use the terminal in turns.
    (
        "modes",
        "for n in 1 2; do stty -echo < /dev/tty; done; : > $1.set; until [ -e $2.set ]; do sleep 0.05; done",
    ),
    ("produce", "echo text; while [ -e produce ]; do sleep 0.05; done"),
    ("pager", "read text; sh ask-tty; rm produce"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Context {
    Terminal,
    Script,
    Pipeline,
    ScriptPipeline,
    NoTerminal,
}

const EVERYWHERE: &[Context] = &[Terminal, Script, Pipeline, ScriptPipeline, NoTerminal];
const TERMINALS: &[Context] = &[Terminal, Script, Pipeline, ScriptPipeline];

#[derive(Clone, Copy)]
enum Step {
    Expect(&'static str),
    Type(&'static str),
    /// Waits until the processes in the file `wrapper` have stopped. Before that, a read can take the shell's input.
    Stopped,
    /// Sends SIGTERM to the wrapper.
    Kill,
    /// Sends SIGTERM to the wrapper's process group, as `kill %1` does.
    KillJob,
}

const ANSWER: &[Step] = &[Expect("ready"), Type("sure\n")];
const INTERRUPT: &[Step] = &[Expect("ready"), Type(CTRL_C)];
const SUSPEND: &[Step] =
    &[Expect("ready"), Type(CTRL_Z), Expect("Stopped"), Expect("$ "), Stopped, Type("fg\nsure\n")];

/// Runs a line in which `$A` and `$B` take a lock, and `$F` does so with `--foreground`. Returns its output and status.
fn run(is_flock: bool, context: Context, line: &str, steps: &[Step]) -> String {
    let (server, dir) = (Server::start(&[]), tempfile::tempdir().unwrap());
    fs::set_permissions(&dir, Permissions::from_mode(0o777)).unwrap();
    let line = if matches!(context, Pipeline | ScriptPipeline) { &format!("{line} | cat") } else { line };
    let script = format!("set -o pipefail; {line}; echo went-on:$?");
    for (name, text) in SCRIPTS.into_iter().chain([("script", script.as_str())]) {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let [a, b, f] = if is_flock {
        ["a", "b", "f"].map(|key| format!("flock {key}"))
    } else {
        ["a", "b", "f --foreground"].map(|key| format!("{TICKETING} hold {key} --"))
    };
    let setup = format!("cd {}; export A='{a}' B='{b}' F='{f}' LC_ALL=C", dir.path().display());
    let output = if context == NoTerminal {
        let running = shell(&server, &format!("{setup}; echo sure | setsid bash script 2>&1")).start();
        steps.iter().for_each(|step| perform(*step, None, dir.path()));
        let run = running.finish();
        format!("{}code:{}.", run.stdout, run.code)
    } else {
        let mut session = Session::start(&server);
        session.enter(&format!("{setup}; exec bash --norc --noediting -o pipefail -i"), "$ ");
        let start = session.consumed().len();
        session.line(if matches!(context, Script | ScriptPipeline) { "bash script" } else { line });
        steps.iter().for_each(|step| perform(*step, Some(&mut session), dir.path()));
        session.expect("$ ");
        session.enter("echo code:$?.", "code:");
        session.expect(".");
        session.consumed().split_off(start)
    };
    // The shell's report of a death by SIGTERM is a listed difference.
    let lines = output.lines().map(str::trim).filter(|line| !line.is_empty() && !line.contains("Terminated"));
    lines.collect::<Vec<_>>().join("\n")
}

fn perform(step: Step, session: Option<&mut Session>, dir: &Path) {
    let wrapper = || first_line(&dir.join("wrapper"));
    let pid = || Pid::from_raw(wrapper().parse().unwrap()).unwrap();
    match (step, session) {
        (Expect(text), Some(session)) => session.expect(text),
        (Type(keys), Some(session)) => session.keys(keys),
        (Expect(_) | Type(_), None) => {}
        (Stopped, _) => {
            wait_until("the job stops", TIMEOUT, || wrapper().split(' ').all(|pid| state(pid) == Some('T')));
        }
        (Kill, _) => kill_process(pid(), Signal::TERM).unwrap(),
        (KillJob, _) => kill_process_group(getpgid(Some(pid())).unwrap(), Signal::TERM).unwrap(),
    }
}

/// Calls `check` with the results under `flock` and `ticketing`, in a thread that is named after the case.
fn compare(contexts: &[Context], line: &str, steps: &[Step], check: impl Fn(&str, &str) + Sync) {
    thread::scope(|scope| {
        for &context in contexts {
            let check = &check;
            let both = move || check(&run(true, context, line, steps), &run(false, context, line, steps));
            thread::Builder::new().name(format!("{context:?}: {line}")).spawn_scoped(scope, both).unwrap();
        }
    });
}

/// `shown` rules out that both fail in the same way.
fn agree(contexts: &[Context], line: &str, steps: &[Step], shown: &str) {
    compare(contexts, line, steps, |flock, hold| {
        assert_eq!(flock, hold);
        assert!(hold.contains(shown), "{hold}");
    });
}

/// Checks the man page's entry `case`. The first text must appear only under `flock`, the second under `ticketing`.
fn differ(case: &str, contexts: &[Context], line: &str, steps: &[Step], texts: [&str; 2]) {
    let page = bare().run_with(["man", "hold"]).expect(0).stdout;
    assert!(page.contains(&format!("\n.TP\n{case}")), "the man page does not list {case:?}");
    compare(contexts, line, steps, |flock, hold| {
        assert!(
            flock.contains(texts[0]) && !hold.contains(texts[0]) && hold.contains(texts[1]),
            "{flock}\n--\n{hold}"
        );
    });
}

#[test]
#[ignore = "requires flock, setsid and bash"]
fn prompts() {
    for wrapper in ["$A", "$F", "$A $B", "$A $F", "$F $A", "$A timeout --foreground 100"] {
        agree(EVERYWHERE, &format!("{wrapper} sh ask"), ANSWER, "got:sure");
        agree(TERMINALS, &format!("{wrapper} sh confirm"), ANSWER, "got:sure");
        agree(TERMINALS, &format!("true | {wrapper} sh ask-tty"), ANSWER, "got:sure");
    }
}

#[test]
#[ignore = "requires flock and bash"]
fn shared_terminal() {
    agree(&[Script], "$A sh modes x y & $B sh modes y x & wait", &[], "went-on:0");
    agree(&[Script], "$A true; sh confirm", ANSWER, "got:sure");
    agree(&[Terminal, Script], "$A sh produce | sh pager", ANSWER, "got:sure");
    agree(&[Script], "sh pager < <($A sh produce)", ANSWER, "got:sure");
    agree(
        &[Terminal, Script],
        "{ read text; echo ready; read word < /dev/tty; echo got:$word; rm produce; } < <($A sh produce)",
        ANSWER,
        "got:sure",
    );
    for filters in ["tee log", "cat | tee log"] {
        let reader = "{ read text; echo ready; read word < /dev/tty; echo got:$word; rm produce; }";
        agree(TERMINALS, &format!("{reader} < <($A sh produce | {filters})"), ANSWER, "got:sure");
    }
    agree(&[Terminal, Script], "word=$($A sh -c 'sh ask >&2')", ANSWER, "got:sure");
    agree(&[Script], "$A sh confirm 2>&1 | tee log", ANSWER, "got:sure");
    agree(&[Terminal, Script], "$F sh produce | sh pager", ANSWER, "got:sure");
    agree(
        &[Script],
        "$A sh produce > out & until [ -s out ]; do sleep 0.05; done; sh pager < out; wait",
        ANSWER,
        "got:sure",
    );
}

#[test]
#[ignore = "requires flock, bash and less"]
fn full_screen_program() {
    agree(&[Terminal, Script], "LESS= $A less ask", &[Expect("(END)"), Type("q")], "code:0.");
    agree(TERMINALS, "true | LESS= $A less ask > /dev/tty", &[Expect("(END)"), Type("q")], "code:0.");
}

#[test]
#[ignore = "requires flock, setsid and bash"]
fn exit_status() {
    agree(EVERYWHERE, "$A sh -c 'exit 130'", &[], ":130");
    agree(EVERYWHERE, "$A sh -c 'kill $$'", &[], ":143");
    agree(EVERYWHERE, "$A timeout 0.1 sleep 100", &[], ":124");
    agree(EVERYWHERE, "timeout 100 $A $B sh -c 'exit 5'", &[], ":5");
}

#[test]
#[ignore = "requires flock and bash"]
fn signals() {
    for wrapper in ["$A", "$F", "$A $B", "true | $A"] {
        agree(TERMINALS, &format!("{wrapper} sh idle"), INTERRUPT, "code:130.");
    }
    for wrapper in ["$A", "$F", "$A $B"] {
        agree(TERMINALS, &format!("{wrapper} sh suspend"), SUSPEND, "got:sure");
    }
    let ignoring = "$A sh -c 'trap \"\" TSTP; echo $PPID > wrapper; echo ready; exec sh produce > out'";
    let steps = [Expect("ready"), Type(CTRL_Z), Expect("$ "), Stopped, Type("rm produce; fg\n")];
    agree(&[Script, Pipeline], ignoring, &steps, "Stopped");
    for wrapper in ["$A", "$F"] {
        agree(EVERYWHERE, &format!("{wrapper} sh idle > /dev/null"), &[KillJob], "code:143.");
    }
}

#[test]
#[ignore = "requires root, su, runuser, sudo, flock, setsid and bash"]
fn other_users() {
    agree(EVERYWHERE, "$A su nobody -s /bin/sh -c 'sh ask'", ANSWER, "got:sure");
    agree(EVERYWHERE, "$A runuser -u nobody -- sh ask", ANSWER, "got:sure");
    agree(TERMINALS, "true | $A runuser -u nobody -- sh ask-tty", ANSWER, "got:sure");
    agree(TERMINALS, "$A runuser -u nobody -- sh suspend", SUSPEND, "got:sure");
    agree(EVERYWHERE, "$A sudo -u nobody sh ask", ANSWER, "got:sure");
    agree(&[Terminal, Script], "$A sudo -u nobody sh confirm", ANSWER, "got:sure");
}

#[test]
#[ignore = "requires flock, setsid and bash"]
fn deliberate_differences() {
    differ(
        "The command runs kill 0",
        &[Script, NoTerminal],
        "$A sh -c 'kill 0'",
        &[],
        ["code:143", "went-on:143"],
    );
    differ("The command runs kill 0", &[Script], "$A sh -c 'kill -INT 0'", &[], ["code:130", "went-on:130"]);
    differ("SIGTERM", &[Pipeline, NoTerminal], "$A sh outlive", &[Kill], ["alive", ":143"]);
    differ("The command handles Ctrl-C", &[Terminal, Script], "$A sh catch", INTERRUPT, [":130", ":4"]);
    let filter = "$A bash -c 'echo text | tee >(sleep 15; echo filtered)'";
    differ(
        "Background processes",
        &[Pipeline, NoTerminal],
        filter,
        &[],
        ["filtered", "terminated background"],
    );
    differ(
        "The command starts in the background",
        TERMINALS,
        "echo sure | $A sh confirm",
        &[],
        ["got:sure", "skipped"],
    );
    differ(
        "The command starts in the background",
        &[Script],
        "$A sh -c 'sh confirm < /dev/null' | sort",
        &[],
        ["got:", "skipped"],
    );
    let resume = [Expect("use --foreground"), Type("fg\n"), Expect("ready"), Type("sure\n")];
    let output = run(false, Script, "$A sh -c 'stty -echo; sh produce' | sh pager", &resume);
    assert!(output.contains("Stopped") && output.contains("went-on:0"), "{output}");
}
