//! The operations that return their result directly. Only those that drain a queue or claim a late grant block.

use std::sync::LazyLock;
use std::time::Duration;

use ticketing::bridge::{
    AcquireArgs, Call, Client, Config, Elector, ErrorCode, ErrorInfo, Event, Handle, Level, Output, Queue,
    Request, Subscription, Table, Watch, check_schedule,
};
use ticketing::{LossReason, PortableGrant, key_for};

use crate::codec::{Args, Reply, Result, malformed};
use crate::objects::{
    CALLS, CLIENTS, ELECTORS, HANDLES, SUBSCRIPTIONS, UNRESOLVED, WATCHES, handle, put_error,
};
use crate::{fencing, requests};

static COMPLETIONS: LazyLock<Queue> = LazyLock::new(Queue::new);
static LOGS: LazyLock<Queue> = LazyLock::new(Queue::new);

/// How often an idle reader thread checks whether it can exit.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BATCH: usize = 1024;

/// Runs the operation that the first argument names, and appends its result to `reply`.
pub(crate) fn run(args: &mut Args<'_>, reply: Reply) -> Result<Reply> {
    Ok(match args.get::<String>("operation")?.as_str() {
        "submit" => {
            let tag = args.get("tag")?;
            let request = requests::read(args).unwrap_or_else(Into::into);
            reply.put(CALLS.insert(request.submit_to(&COMPLETIONS, tag)))
        }
        "completions" => {
            let tag = |event| if let Event::Completed { tag, .. } = event { Some(tag) } else { None };
            COMPLETIONS.end_batch();
            let tags: Vec<u64> = poll(&COMPLETIONS, args.get("waits")?).filter_map(tag).collect();
            // Until the reader has woken these callers, their next requests share one write.
            if tags.len() > 1 {
                COMPLETIONS.start_batch();
            }
            reply.put(tags)
        }
        "claim" => claim(args, reply)?,
        "cancel" => {
            let call = CALLS.remove(args.get("call")?);
            let is_withdrawn = call.as_ref().is_some_and(Call::withdraw);
            call.filter(|_| !is_withdrawn).inspect(Call::cancel);
            reply.put(is_withdrawn)
        }
        "initialize" => {
            LOGS.subscribe_to_logs(Level::INFO);
            reply.put(env!("CARGO_PKG_VERSION"))
        }
        "logs" => {
            LOGS.subscribe_to_logs(if args.get("debug")? { Level::DEBUG } else { Level::INFO });
            poll(&LOGS, args.get("waits")?).fold(reply, put_log)
        }
        "wake_readers" => {
            // An event also wakes a reader that is about to wait. The readers ignore it, because no call has the tag 0.
            for queue in [&COMPLETIONS, &LOGS] {
                drop(Request::from(ErrorInfo::new(ErrorCode::Cancelled, "wake-up")).submit_to(queue, 0));
            }
            reply
        }
        "subscribe" => reply.put(SUBSCRIPTIONS.insert(args.get::<Client>("client")?.subscribe()?)),
        "events" => events(args.get("subscription")?, reply)?,
        "unsubscribe" => {
            SUBSCRIPTIONS.get(args.get("subscription")?).inspect(Subscription::close);
            reply
        }
        "check_acquire" => {
            let key: String = args.get("key")?;
            args.get::<AcquireArgs>("options")?.validate(&key).map(|()| reply)?
        }
        "check_min_hold" => {
            check_schedule(&args.get::<String>("name")?, args.get("hold")?, args.get("interval")?)?;
            reply
        }
        "open" => reply.put(CLIENTS.insert(Client::open(config(args)?)?)),
        "connections" => reply.put(args.get::<Client>("client")?.connections()?),
        "free" => {
            let id = args.get("object")?;
            drop((CLIENTS.remove(id), ELECTORS.remove(id), UNRESOLVED.remove(id), WATCHES.remove(id)));
            reply
        }
        "enter" => {
            let handle = handle(args, Table::get)?;
            if !handle.has_block() {
                handle.check()?;
                handle.enter()?;
            }
            reply
        }
        "remaining" => {
            let secs = HANDLES.get(args.get("handle")?).map_or(0.0, |handle| handle.remaining());
            reply.put(Duration::from_secs_f64(secs))
        }
        "is_held" => reply.put(HANDLES.get(args.get("handle")?).is_some_and(|it| check_held(&it).is_ok())),
        "check_held" => check_held(&handle(args, Table::get)?).map(|()| reply)?,
        "loss_reason" => reply.put(loss_reason(args.get("handle")?).map(LossReason::as_str)),
        "request_stop" => {
            HANDLES.get(args.get("handle")?).inspect(Handle::request_stop);
            reply
        }
        "keep" => handle(args, Table::get)?.keep(args.get("up_to")?).map(|_| reply)?,
        "replace_keep" => {
            let handle = handle(args, Table::get)?;
            handle.replace_keep(args.get("up_to")?, args.get("lease")?).map(|_| reply)?
        }
        "exit_after" => handle(args, Table::remove)?.exit_after(args.get("delay")?).map(|()| reply)?,
        "detach" => reply.put(handle(args, Table::get)?.take_grants()?),
        "has_ended_with_loss" => {
            reply.put(HANDLES.get(args.get("handle")?).is_some_and(|it| it.outcome().run().is_err()))
        }
        "drop_handle" => {
            reply.put(HANDLES.remove(args.get("handle")?).is_some_and(|it| it.remaining() > 0.0))
        }
        "abandon" => {
            HANDLES.remove(args.get("handle")?).inspect(Handle::abandon);
            reply
        }
        "let_expire" => {
            let handle = HANDLES.remove(args.get("handle")?);
            let was_held = handle.as_ref().is_some_and(|handle| handle.remaining() > 0.0);
            handle.inspect(Handle::let_expire);
            reply.put(was_held)
        }
        "elector" => {
            let client: Client = args.get("client")?;
            let elector = client.elector(args.get("name")?, args.get("value")?, args.get("options")?)?;
            reply.put(ELECTORS.insert(elector))
        }
        "elector_start" => args.get::<Elector>("elector")?.start().map(|()| reply)?,
        "elector_stop" => {
            args.get::<Elector>("elector")?.stop();
            reply
        }
        "elector_is_stopped" => reply.put(args.get::<Elector>("elector")?.is_stopped()),
        "elector_token" => reply.put(args.get::<Elector>("elector")?.token()),
        "watch" => reply.put(WATCHES.insert(Watch::default())),
        "watch_rewind" => args.get("watch").inspect(Watch::rewind).map(|_| reply)?,
        "key_for" => reply.put(key_for(args.get::<String>("name")?).as_str()),
        "format_grant" => reply.put(args.get::<PortableGrant>("grant")?.to_json().as_str()),
        "parse_grant" => reply.put(PortableGrant::from_json(&args.get::<String>("JSON")?)?),
        "parse_grants" => reply.put(PortableGrant::list_from_json(&args.get::<String>("JSON")?)?),
        "fence_schema" => fencing::schema(args, reply)?,
        "fence_step" => fencing::step(args, reply)?,
        unknown => return Err(malformed(unknown)),
    })
}

/// After the last client has closed, a reader drains its queue without waiting, so that it does not delay the exit.
fn poll(queue: &Queue, waits: bool) -> impl Iterator<Item = Event> {
    if waits {
        queue.wait(Some(POLL_TIMEOUT));
    }
    queue.drain(MAX_BATCH).into_iter()
}

/// Appends the next events of a subscription, and whether they are its last. If so, it is freed.
fn events(id: u64, reply: Reply) -> Result<Reply> {
    let subscription = SUBSCRIPTIONS.get(id).ok_or_else(|| malformed("subscription"))?;
    subscription.wait(Some(POLL_TIMEOUT));
    Ok(reply.put(subscription.drain()).put(subscription.is_finished() && SUBSCRIPTIONS.remove(id).is_some()))
}

/// Appends the result of a completed call, or nothing if it has no value.
fn claim(args: &mut Args<'_>, reply: Reply) -> Result<Reply> {
    let cancelled = || ErrorInfo::new(ErrorCode::Cancelled, "the call was cancelled");
    Ok(match CALLS.remove(args.get("call")?).ok_or_else(cancelled)?.join()? {
        Output::Acquired(handle) => {
            if args.get("starts_block")? {
                handle.enter()?;
            }
            let (grants, is_hold, is_renewed) =
                (handle.to_grants(), handle.is_hold(), handle.is_auto_renewed());
            reply.put(HANDLES.insert(handle)).put(grants).put(is_hold).put(is_renewed)
        }
        Output::Position(position) => reply.put(u64::from(position.place)).put(u64::from(position.waiters)),
        Output::Status(status) => reply.put(status),
        Output::Lost(loss) => put_error(reply, &loss),
        Output::Done | Output::NotAcquired | Output::Skipped => reply,
        Output::Pending | _ => return Err(malformed("output")),
    })
}

fn check_held(handle: &Handle) -> Result<()> {
    handle.outcome_monitor()?.loss().map_or(Ok(()), Err)
}

fn loss_reason(handle: u64) -> Option<LossReason> {
    let monitor = HANDLES.get(handle).and_then(|handle| handle.monitor().ok());
    monitor.map_or(Some(LossReason::NotHeld), |monitor| monitor.loss_only().loss()?.loss_reason())
}

/// Appends the name of a `System.Logger.Level`, and the message.
fn put_log(reply: Reply, event: Event) -> Reply {
    let Event::Log { level, message, .. } = event else { return reply };
    reply.put(if level == Level::WARN { "WARNING" } else { level.as_str() }).put(message.as_str())
}

/// Reads the settings of a builder. Those that it has set take precedence over its environment, if it has one.
fn config(args: &mut Args<'_>) -> Result<Config> {
    let environment: Option<Vec<(String, String)>> = args.get("environment")?;
    let mut config = environment.map(Config::from_env).transpose()?.unwrap_or_default();
    let text = |args: &mut Args<'_>, name| args.get::<Option<String>>(name);
    config.addresses.extend(args.get::<Vec<String>>("address")?);
    let secret = text(args, "secret")?;
    config.expect_domain = text(args, "expectDomain")?.or(config.expect_domain);
    config.max_pending = args.get("maxPending")?;
    config.only_configured = args.get("onlyConfigured")?;
    config.client_name = text(args, "clientName")?.or(config.client_name);
    let secret_file = text(args, "secretFile")?;
    // Either form of a setting replaces both forms in the environment.
    if secret.is_some() || secret_file.is_some() {
        config.secret = secret.unwrap_or_default().into();
        config.secret_file = secret_file.map(Into::into);
    }
    let uses_tls = args.get::<bool>("tls")? || config.tls.is_some();
    let mut tls = config.tls.unwrap_or_default();
    let (ca_file, ca_pem) = (text(args, "caFile")?, text(args, "caPem")?);
    if ca_file.is_some() || ca_pem.is_some() {
        tls.ca_file = ca_file.map(Into::into);
        tls.ca_pem = ca_pem.map(Into::into);
    }
    tls.server_name = text(args, "serverName")?.or(tls.server_name);
    tls.dangerously_accept_any_certificate = args.get("acceptAnyCertificate")?;
    tls.cert_file = text(args, "certFile")?.map(Into::into).or(tls.cert_file);
    tls.key_file = text(args, "keyFile")?.map(Into::into).or(tls.key_file);
    config.tls = uses_tls.then_some(tls);
    config.drain_timeout = args.get("drainTimeout")?;
    Ok(config)
}
