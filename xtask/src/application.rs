//! Builds the services in tests/sdk/application, and runs them under injected faults.

use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::{cargo, go, java, node, paths, python, tools, uniffi};

/// Enough to apply every kind of event to every service.
pub(crate) const LONG_FORM_EVENTS: usize = 200;

/// These have large dependencies, so they run only after the long form or on request.
const FRAMEWORKS: [Service; 2] = [Service::Spring, Service::Gocron];

/// Enough to apply every kind of event to both frameworks.
const FRAMEWORK_EVENTS: usize = 40;

/// Selects another build of the server.
const SERVER_VARIABLE: &str = "TICKETING_SERVER_BIN";

/// At the load of the soak test, large heaps and per-thread arenas take hours to reach their final size.
/// That would look like a leak, and their free space would hide one. The same holds for compiled JavaScript, and for
/// V8's old generation, which is collected only a few times per hour.
const SMALL_HEAPS: [(&str, &str); 4] = [
    ("JAVA_TOOL_OPTIONS", "-Xms8m -Xmn2m"),
    (
        "NODE_OPTIONS",
        "--max-semi-space-size=1 --jitless --import=data:text/javascript,setInterval(gc,2e4).unref()",
    ),
    ("GOGC", "20"),
    ("MALLOC_ARENA_MAX", "1"),
];

const SPRING_CLASSPATH: &str = "spring/target:../../../bindings/java/spring-boot-starter/target/classes:\
                                $(cat ../../../bindings/java/spring-boot-starter/target/classpath)";

#[derive(Args, Default)]
pub(crate) struct Options {
    /// Determines the order of the events and their targets [default: 1].
    #[arg(long)]
    seed: Option<u64>,
    /// The number of events; the long form has 200 [default: the short form].
    #[arg(long)]
    events: Option<usize>,
    /// The services to run [default: all except spring and gocron].
    #[arg(long, value_delimiter = ',')]
    services: Vec<Service>,
    /// Inject only these kinds of event, as named in tests/sdk/application/README.md.
    #[arg(long, value_name = "EVENTS")]
    only: Vec<String>,
    /// Instead of injecting events, grow a standalone server into a cluster, shrink it, and move every node.
    #[arg(long, conflicts_with_all = ["events", "only"])]
    membership: bool,
    /// Run the holders, which call `hold` with no options, instead of the services.
    #[arg(long, conflicts_with_all = ["seed", "events", "only", "membership"])]
    hold: bool,
    /// Run the long form of `--hold`.
    #[arg(long, requires = "hold")]
    long: bool,
    /// Run services and holders for this many minutes, and check that their resource usage levels off.
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["events", "only", "membership", "hold"])]
    soak: Option<u32>,
}

impl Options {
    /// The holders that run alongside the services in the soak test.
    fn holders(&self) -> Vec<Service> {
        let mut services = self.services();
        services.extend(services.contains(&Service::Rust).then_some(Service::RustBlocking));
        // The CLI's holder starts a process for each call, so it cannot leak.
        services.retain(|&it| self.soak.is_some() && it.exists(true) && it != Service::Cli);
        services
    }

    fn services(&self) -> Vec<Service> {
        let languages = Service::value_variants().iter().copied().filter(|it| !FRAMEWORKS.contains(it));
        let languages = languages.filter(|it| it.exists(self.hold));
        if self.services.is_empty() { languages.collect() } else { self.services.clone() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Service {
    Rust,
    RustBlocking,
    PythonAsyncio,
    PythonThreads,
    Node,
    Ruby,
    Go,
    Java,
    Kotlin,
    C,
    Cli,
    Spring,
    Gocron,
}

impl Service {
    fn require(self) -> Result<()> {
        match self {
            Self::Rust | Self::RustBlocking | Self::PythonAsyncio | Self::PythonThreads => Ok(()),
            Self::Node => node::require(),
            Self::Ruby => uniffi::require_ruby(),
            Self::Go | Self::Gocron => go::require(),
            Self::Java | Self::Kotlin | Self::Spring => java::require(),
            Self::C => tools::require(&["gcc"]),
            Self::Cli => tools::require(&["bash"]),
        }
    }

    /// Builds what the preparation of the SDK suites does not.
    fn build(self) -> Result<()> {
        let output = paths::target("application")?;
        fs::create_dir_all(&output)?;
        match self {
            Self::Node => node::install_debug_addon(),
            Self::Go | Self::Gocron => {
                go::install_library(&paths::debug()?)?;
                let name = if self == Self::Go { "go" } else { "gocron" };
                cargo::run(
                    go::command(&format!("tests/sdk/application/{name}"), &["build", "-o"])?
                        .arg(output.join(name)),
                )
            }
            Self::Spring => {
                cargo::run(
                    java::maven()?
                        .args(["--quiet", "-Pspring", "--projects", "spring-boot-starter", "--also-make"])
                        .args(["package", "-DskipTests", "dependency:build-classpath"])
                        .args(["-DincludeScope=runtime", "-Dmdep.outputFile=target/classpath"]),
                )?;
                let javac = format!(
                    r#"javac -cp "{SPRING_CLASSPATH}" -d spring/target spring/Service.java java/Work.java"#
                );
                cargo::run(
                    Command::new("sh")
                        .args(["-c", &javac])
                        .current_dir(paths::root().join("tests/sdk/application")),
                )
            }
            Self::C => cargo::run(
                Command::new("gcc")
                    .current_dir(paths::root())
                    .args(["-std=gnu23", "-Wall", "-Wextra", "-Werror", "-pthread", "-Ibindings/c/include"])
                    .args(["tests/sdk/application/c/service.c", "tests/sdk/application/c/work.c"])
                    .arg(paths::debug()?.join("libticketing_c.a"))
                    .args(["-lm", "-ldl", "-o"])
                    .arg(output.join("c")),
            ),
            Self::Rust
            | Self::RustBlocking
            | Self::PythonAsyncio
            | Self::PythonThreads
            | Self::Java
            | Self::Kotlin
            | Self::Ruby
            | Self::Cli => Ok(()),
        }
    }

    /// Whether it has a holder, if `hold` is set, or else a service.
    fn exists(self, hold: bool) -> bool {
        if hold { !FRAMEWORKS.contains(&self) } else { self != Self::RustBlocking }
    }

    /// `NAME=COMMAND` of the holder or the service, for a shell in tests/sdk/application.
    fn argument(self, hold: bool) -> String {
        // The JVM restarts too often to benefit from the optimizing compiler.
        let jvm = |classpath: &str, class: &str| {
            format!(
                r#"java --enable-native-access=ALL-UNNAMED -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "{classpath}" {class}"#
            )
        };
        let (name, command): (_, &str) = match self {
            Self::Rust => ("rust", r#""$TARGET/debug/rust-service""#),
            Self::RustBlocking => ("rust-blocking", r#"HOLDER=blocking "$TARGET/debug/rust-service""#),
            Self::PythonAsyncio => ("python-asyncio", r#"PORT=0 "$PYTHON" python-asyncio/service.py"#),
            Self::PythonThreads => ("python-threads", r#""$PYTHON" python-threads/service.py"#),
            Self::Node => ("node", "node --expose-gc node/service.mjs"),
            Self::Ruby => ("ruby", r#"GEM_HOME="$GEMS" ruby ruby/service.rb"#),
            Self::Go => ("go", r#""$TARGET/application/go""#),
            Self::Java => ("java", &jvm("java/target/classes:$(cat java/target/classpath)", "Service")),
            Self::Kotlin => {
                ("kotlin", &jvm("kotlin/target/classes:$(cat kotlin/target/classpath)", "ServiceKt"))
            }
            Self::C => ("c", r#""$TARGET/application/c""#),
            // The manual links service.sh as an example, so it has no test hook.
            Self::Cli if hold => ("cli", r#"PATH="$TARGET/debug:$PATH" bash cli/work.sh calls"#),
            Self::Cli => ("cli", r#"PATH="$TARGET/debug:$PATH" bash cli/service.sh"#),
            Self::Spring => ("spring", &jvm(SPRING_CLASSPATH, "Service")),
            Self::Gocron => ("gocron", r#""$TARGET/application/gocron""#),
        };
        format!("{name}={}{command}", if hold { "HOLDER=1 " } else { "" })
    }
}

/// Fails with the name of a missing tool.
pub(crate) fn require(options: &Options) -> Result<()> {
    // A Python script starts PostgreSQL.
    python::require().and(tools::require(&["initdb"]))?;
    options.services().iter().try_for_each(|service| service.require())
}

/// Prepares the SDKs, and runs the test.
pub(crate) fn prepare_and_run(options: &Options) -> Result<()> {
    require(options)?;
    cargo::build_all(&[])?;
    if options
        .services()
        .iter()
        .any(|service| matches!(service, Service::PythonAsyncio | Service::PythonThreads))
    {
        python::prepare()?;
    }
    if options.services().iter().any(|service| matches!(service, Service::Java | Service::Kotlin)) {
        java::prepare()?;
    }
    if options.services().iter().any(|service| matches!(service, Service::Ruby)) {
        uniffi::install_gem()?;
    }
    run(options)
}

/// Runs the test, after the SDK suites have been prepared. `None` selects the short form.
pub(crate) fn test(events: Option<usize>) -> Result<()> {
    run(&Options { events, ..Options::default() })?;
    if events.is_some() {
        run(&Options { membership: true, ..Options::default() })?;
        run(&Options { events: Some(FRAMEWORK_EVENTS), services: FRAMEWORKS.into(), ..Options::default() })?;
    }
    Ok(())
}

/// Runs the short or the long form of the test of `hold`, after the SDK suites have been prepared.
pub(crate) fn test_hold(long: bool) -> Result<()> {
    run(&Options { hold: true, long, ..Options::default() })
}

fn run(options: &Options) -> Result<()> {
    ensure!(
        options.services().iter().all(|service| service.exists(options.hold)),
        "rust-blocking runs only with --hold, and spring and gocron only without it"
    );
    options.services().iter().try_for_each(|service| service.build())?;
    let mut test = Command::new(paths::program("ticketing-application")?);
    test.current_dir(paths::root().join("tests/sdk/application"))
        .stdin(Stdio::null())
        .env_remove("HOLDER")
        .env("TARGET", paths::target("")?)
        .env("GEMS", uniffi::gem_home()?)
        .env("PYTHON", python::Venv::new(python::TEST_VENV)?.program("python"))
        .env(
            SERVER_VARIABLE,
            env::var_os(SERVER_VARIABLE).unwrap_or(paths::program("ticketing-server")?.into()),
        )
        .env("TICKETING_BIN", paths::program("ticketing")?)
        .args(options.seed.map(|seed| format!("--seed={seed}")))
        .args(options.events.map(|events| format!("--events={events}")))
        .args(options.membership.then_some("--membership"))
        .args(options.hold.then_some("--hold"))
        .args(options.long.then_some("--long"))
        .args(options.only.iter().map(|events| format!("--only={events}")))
        .args(options.services().iter().map(|service| service.argument(options.hold)));
    if let Some(minutes) = options.soak {
        test.envs(SMALL_HEAPS)
            .args([&format!("--soak={minutes}"), "--samples"])
            .arg(paths::target("application")?.join("soak.csv"))
            .args(options.holders().iter().map(|holder| format!("--holder={}", holder.argument(true))));
    }
    cargo::run(&mut test)
}
