//! The Rust subjects. The async ones use the default client, on the application's runtime.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::exit,
    unsafe_code,
    reason = "a test"
)]

mod work;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, process, thread};

use anyhow::{Result, bail};
use signal_hook::consts::SIGTERM;
use ticketing::{CampaignOptions, HoldOptions, Kept, TicketBroker, blocking};
use tokio::task::spawn_blocking;

use work::{is_case, lease, report, report_outcome, var};

const WAIT: Duration = Duration::from_secs(60);
const KEEP: Duration = Duration::from_secs(3600);

fn main() {
    // Both would take the closed standard descriptors.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let is_terminated = Arc::default();
    signal_hook::flag::register(SIGTERM, Arc::clone(&is_terminated)).unwrap();
    work::before_client();
    let close: Box<dyn FnOnce()> = match env::args().nth(1).unwrap().as_str() {
        form @ ("async-block" | "async-hold" | "async-term") => {
            let _runtime = runtime.enter();
            let broker = connect();
            if form == "async-term" {
                tokio::spawn(async_term(broker.clone()));
            } else {
                tokio::spawn(async_blocks(broker.clone()));
            }
            Box::new(move || ticketing::bridge::block_on(broker.close()))
        }
        form => {
            let (broker, run) = (connect_blocking(), if form == "blocking-term" { term } else { blocks });
            let client = broker.clone();
            thread::spawn(move || run(&client));
            Box::new(move || broker.close())
        }
    };
    while !AtomicBool::load(&is_terminated, Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(50));
    }
    close();
    process::exit(0);
}

fn connect() -> TicketBroker {
    TicketBroker::from_env().unwrap()
}

fn connect_blocking() -> blocking::TicketBroker {
    blocking::TicketBroker::from_env().unwrap()
}

fn is_hold() -> bool {
    env::args().nth(1).unwrap().ends_with("hold")
}

fn options() -> CampaignOptions {
    CampaignOptions::default().with_lease(lease())
}

fn is_first_term() -> bool {
    static HAS_LED: AtomicBool = AtomicBool::new(false);
    !HAS_LED.swap(true, Ordering::Relaxed)
}

/// The function of a block or term. `stop` is what its subtask calls.
fn function(work: impl FnOnce() + Send + 'static, stop: impl FnOnce() + Send) -> Result<()> {
    work::enter_block();
    if !is_case(&["failure", "exit", "subtask"]) {
        work();
        return Ok(());
    }
    let worker = thread::spawn(work);
    work::wait_for_test();
    if is_case(&["failure"]) {
        bail!("failed");
    } else if is_case(&["exit"]) {
        process::exit(3);
    }
    thread::scope(|scope| scope.spawn(stop).join()).unwrap();
    worker.join().unwrap();
    Ok(())
}

fn worker(kept: Kept) -> impl FnOnce() {
    move || work::work(|| kept.should_stop(), || kept.loss_only().is_lost())
}

fn blocking_worker(kept: blocking::Kept) -> impl FnOnce() {
    move || work::work(|| kept.should_stop(), || kept.loss_only().is_lost())
}

async fn async_blocks(broker: TicketBroker) {
    let client = broker.clone();
    report_outcome("result", if is_hold() { async_hold(client).await } else { async_block(client).await });
    let broker = if is_case(&["subtask", "cancel"]) { connect() } else { broker };
    report_outcome("again", broker.hold(&(var("KEY") + ".again"), async |_| ()).await);
}

/// The `cancel` case drops the future of the call.
async fn async_hold(broker: TicketBroker) -> Result<()> {
    let client = broker.clone();
    let work = async |block: ticketing::Block| {
        let close = move || ticketing::bridge::block_on(client.close());
        let work = move || worker(block.monitor())();
        spawn_blocking(|| function(work, close)).await?
    };
    let (key, options) = (var("KEY"), HoldOptions::default().with_lease(lease()));
    tokio::select! {
        result = broker.hold_with(&key, options, work) => result?,
        _ = async { spawn_blocking(work::wait_for_test).await }, if is_case(&["cancel"]) => bail!("cancelled"),
    }
}

async fn async_block(broker: TicketBroker) -> Result<()> {
    let ticket = broker.acquire(&var("KEY"), WAIT, lease()).await?;
    ticket.keep(KEEP)?;
    let kept = ticket.enter()?;
    if is_case(&["busy"]) {
        report("start");
        // More tasks than the runtime has threads, and none yields.
        let tasks: Vec<_> =
            (0..16).map(|_| worker(kept.clone())).map(|work| tokio::spawn(async { work() })).collect();
        for task in tasks {
            task.await?;
        }
        return Ok(ticket.exit().await?);
    }
    let close = move || ticketing::bridge::block_on(broker.close());
    if is_case(&["cancel"]) {
        stop_when_ready(close.clone());
    }
    spawn_blocking(|| function(worker(kept), close)).await??;
    Ok(ticket.exit().await?)
}

async fn async_term(broker: TicketBroker) {
    let elector = broker.elector(&var("KEY"), "subject", options()).unwrap();
    let lead = |term: ticketing::Term| async {
        if is_first_term() {
            spawn_blocking(move || function(worker(term.monitor()), || term.step_down()))
                .await
                .unwrap()
                .unwrap();
        }
    };
    elector.start(lead).unwrap();
    if is_case(&["cancel"]) {
        spawn_blocking(work::wait_for_test).await.unwrap();
        elector.stop().await;
    }
    std::future::pending::<()>().await;
}

/// A Rust block is not cancelled under its thread. Its stop request is a close.
fn stop_when_ready(close: impl FnOnce() + Send + 'static) {
    thread::spawn(|| {
        work::wait_for_test();
        close();
    });
}

fn blocks(broker: &blocking::TicketBroker) {
    let run = match env::args().nth(1).unwrap().as_str() {
        "blocking-hold" => hold,
        "unscoped" => unscoped,
        _ => block,
    };
    report_outcome("result", run(broker));
    let broker = if is_case(&["subtask", "cancel"]) { connect_blocking() } else { broker.clone() };
    report_outcome("again", broker.hold(&(var("KEY") + ".again"), drop));
}

fn hold(broker: &blocking::TicketBroker) -> Result<()> {
    broker.hold_with(&var("KEY"), HoldOptions::default().with_lease(lease()), |block| {
        if is_case(&["cancel"]) {
            let client = broker.clone();
            stop_when_ready(move || client.close());
        }
        function(move || blocking_worker(block.monitor())(), || broker.close())
    })?
}

fn unscoped(broker: &blocking::TicketBroker) -> Result<()> {
    let guard = broker.hold_guard_with(&var("KEY"), HoldOptions::default().with_lease(lease()))?;
    if is_case(&["cancel"]) {
        let client = broker.clone();
        stop_when_ready(move || client.close());
    }
    function(blocking_worker(guard.monitor()), || broker.close())?;
    Ok(guard.exit()?)
}

fn block(broker: &blocking::TicketBroker) -> Result<()> {
    let ticket = broker.acquire(&var("KEY"), WAIT, lease())?;
    ticket.keep(KEEP)?;
    let (kept, client) = (ticket.enter()?, broker.clone());
    if is_case(&["cancel"]) {
        stop_when_ready(move || client.close());
    } else if is_case(&["busy"]) {
        (0..16).for_each(|_| _ = thread::spawn(blocking_worker(kept.clone())));
    }
    function(blocking_worker(kept), || broker.close())?;
    Ok(ticket.exit()?)
}

fn term(broker: &blocking::TicketBroker) {
    let elector = broker.elector(&var("KEY"), "subject", options()).unwrap();
    let lead = |term: blocking::Term| {
        if is_first_term() {
            function(blocking_worker(term.monitor()), || term.step_down()).unwrap();
        }
    };
    elector.start(lead).unwrap();
    if is_case(&["cancel"]) {
        work::wait_for_test();
        elector.stop();
    }
    loop {
        thread::park();
    }
}
