//! One test for each suite in `src/suite.rs`, so that nextest schedules it and `cargo test` lists it as ignored.

use std::process::Command;

macro_rules! suites {
    ($($name:ident: $reason:literal,)*) => {$(
        #[test]
        #[ignore = $reason]
        fn $name() {
            let subcommand = stringify!($name).replace('_', "-");
            let status = Command::new(env!("CARGO_BIN_EXE_xtask")).arg(&subcommand).status().unwrap();
            assert!(status.success(), "cargo xtask {subcommand}: {status}");
        }
    )*};
}

suites! {
    python: "requires Python",
    python_static: "requires Python",
    node: "requires Node.js",
    node_static: "requires Node.js",
    node_frameworks: "requires Node.js, Python and Redis",
    ruby: "requires Ruby",
    active_record: "requires Ruby, ActiveRecord and PostgreSQL",
    go: "requires Go",
    go_static: "requires Go",
    go_integrations: "requires Go",
    java: "requires Java and Maven",
    java_static: "requires Java and Maven",
    spring: "requires Java and Maven",
    status_page: "requires Node.js and Chromium",
    admin_api: "requires Python",
    fencing: "requires Python, Node.js and databases",
    examples: "requires Python, Node.js, Chromium and databases",
    seat_sale: "requires Python and Node.js",
}
