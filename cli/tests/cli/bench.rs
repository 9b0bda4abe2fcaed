//! `ticketing bench`.

use serde_json::json;
use ticketing_test_support::Server;

use crate::common::{CommandRunExt as _, Fault, at, faulty_server, keys, ticketing, unused_addr};

#[test]
fn bench_counts_every_cycle() {
    let server = Server::start(&[]);
    for (args, tasks, locks) in [
        (&["contended", "--cycles", "300"][..], 64, 32),
        (&["own-key", "--cycles", "300"], 64, 64),
        (&["own-key", "--cycles", "300", "--tasks", "8"], 8, 8),
        (&["sequential", "--cycles", "300"], 1, 1),
        (&["contended", "--cycles", "300", "--tasks", "10", "--keys", "2"], 10, 2),
    ] {
        let report = ticketing(&server).arg("bench").args(args).run().expect(0).json();
        assert_eq!(
            keys(&report),
            [
                "cycles",
                "cycles_per_sec",
                "error",
                "errors",
                "keys",
                "max_us",
                "p50_us",
                "p99_us",
                "secs",
                "tasks",
                "violations",
                "workload"
            ]
        );
        assert_eq!(report["workload"], args[0]);
        assert_eq!((&report["tasks"], &report["keys"]), (&json!(tasks), &json!(locks)));
        assert_eq!((&report["cycles"], &report["errors"]), (&json!(300), &json!(0)));
        assert!(report["cycles_per_sec"].as_f64().unwrap() > 0.0 && report["secs"].as_f64().unwrap() > 0.0);
        assert!(report["p50_us"].as_f64().unwrap() <= report["p99_us"].as_f64().unwrap());
    }
    let run = ticketing(&server).run_with(["bench", "sequential", "--cycles", "10", "--human"]).expect(0);
    assert!(run.stdout.contains("cycles/s"), "{run:?}");
}

#[test]
#[ignore = "slow: waits for the fixed 10 s connect timeout"]
fn bench_fails_without_a_server() {
    let mut command = at(unused_addr());
    let run = command.run_with(["bench"]).expect(104);
    assert!(run.stderr.contains("Connection refused"), "{run:?}");
}

#[test]
fn bench_stops_at_the_first_failure() {
    let run = at(faulty_server(Fault::HangUp)).run_with(["bench", "--json"]).expect(105);
    let report = run.json();
    let reported = report["error"].as_str().unwrap();
    assert!(report["errors"].as_u64().unwrap() > 0 && reported.contains("the server closed"), "{run:?}");
    assert!(run.stderr.contains(reported), "{run:?}");
}

#[test]
fn bench_runs_more_tasks_than_one_client_admits() {
    let server = Server::start(&[]);
    ticketing(&server).run_with("bench --tasks 20000 --cycles 20000".split(' ')).expect(0);
}
