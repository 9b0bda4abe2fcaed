//! `ticketing history`: lists a key's holds.

mod page;
mod window;

use std::time::Duration;

use comfy_table::{Table, presets};
use ticketing_admin_client::escape;

use crate::admin::history::page::{Gap, HELD, Hold, Identity, Missing, Page};
use crate::admin::history::window::Window;
use crate::admin::locks::{client, with_credential};
use crate::args::History;
use crate::args::time::zone_name;
use crate::output::escaped;
use crate::output::exit::Exit;
use crate::output::failure::{Failure, print_result};
use crate::output::time_format::duration;
use crate::output::{self, Format};

/// Text output describes only the latest gaps.
const MAX_GAPS: usize = 8;

/// Prints the holds that any member has recorded, newest first. Returns the exit code.
pub(crate) fn run(args: &History, format: Format) -> Result<u8, Failure> {
    let window = Window::of(args)?;
    let (page, zone) = (query(args, &window)?, zone_name(&window.clock.zone, window.clock.now));
    page.missing.iter().for_each(|member| output::note(&member.describe()));
    if format == Format::Json {
        let mut json = serde_json::json!(page);
        (json["since_ms"], json["until_ms"]) = (window.since_ms.into(), window.until_ms.into());
        json["time_zone"] = zone.into();
        return print_result(&json.to_string()).map(|()| 0);
    }
    match (page.holds.is_empty(), window.is_set()) {
        (true, true) => {
            print_result(&format!("no recorded holds {} (time zone {zone})", window.describe()))?;
            if window.since_ms == window.until_ms {
                output::note("this is one instant; for a period, use --since and a later --until");
            }
        }
        (true, false) => {
            let servers = args.admin.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            output::note(&format!(
                "{servers}: no finished holds are recorded for this exact key; --at now shows its holders"
            ));
        }
        (false, true) => print_result(&format!("holds {} (time zone {zone})", window.describe()))?,
        (false, false) => {}
    }
    if !page.holds.is_empty() {
        print_result(&table(&page.holds, &window).to_string())?;
    }
    let (earlier, latest) = page.gaps.split_at(page.gaps.len().saturating_sub(MAX_GAPS));
    if !earlier.is_empty() {
        output::note(&format!("{} earlier history gaps are listed with --json", earlier.len()));
    }
    latest.iter().for_each(|gap| output::note(&gap.describe(&window)));
    if let Some(next) = page.next {
        output::note(&format!("more results: --before {next}"));
    }
    Ok(0)
}

/// Merges the pages of all admin addresses. Each server queries the other members itself.
fn query(args: &History, window: &Window) -> Result<Page, Failure> {
    let mut path = format!("/history?key={}&limit={}&cluster=true", escape(&args.key), args.limit);
    for (name, value) in
        [("before", args.before), ("since_ms", window.since_ms), ("until_ms", window.until_ms)]
    {
        path.extend(value.map(|value| format!("&{name}={value}")));
    }
    let (mut pages, mut failures) = (Vec::new(), Vec::new());
    for (server, response) in args.admin.get_all::<Page>(&path)? {
        match response {
            Ok(page) => pages.push(page),
            Err(failure) => failures.push((server, failure)),
        }
    }
    let Some(page) = pages.into_iter().reduce(|one, other| one.merge(other, args.limit.into())) else {
        let failure = failures.into_iter().next().map(|(_, failure)| failure);
        return Err(failure.unwrap_or_else(|| Failure::new(Exit::Usage, "no admin address given")));
    };
    for (server, failure) in failures {
        let problem = if page.missing.is_empty() {
            format!("cannot query {server}")
        } else {
            format!("results from {server} are missing")
        };
        output::note(&format!("{problem}: {}", failure.message()));
    }
    Ok(page)
}

impl Missing {
    fn describe(&self) -> String {
        let cause = match self.cause.as_str() {
            "disabled" => "it has no history (it needs --admin, and --history above 0)",
            _ => "it is unreachable",
        };
        format!("results from member {} are missing: {cause}", escaped(&self.member))
    }
}

impl Gap {
    fn describe(&self, window: &Window) -> String {
        let cause = match (self.reason.as_str(), self.to_ms) {
            _ if self.has_notable => "holds that were released within a second are no longer recorded",
            ("evicted", _) => "holds that ended then were evicted or lost",
            (_, Some(_)) => "no queried server has recorded the holds that ended then",
            (_, None) => "no queried server is the leader",
        };
        format!("history gap {}: {cause}", window.span(self.from_ms, self.to_ms))
    }
}

impl Identity {
    fn describe(&self) -> String {
        with_credential(
            client(self.client.as_deref(), self.client_name.as_deref()),
            self.credential.as_deref(),
        )
    }
}

fn table(holds: &[Hold], window: &Window) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["granted", "holder", "waited", "held for", "end", "token"]);
    for hold in holds {
        let value = hold.value.as_ref().map(|value| format!("\nleader value: {}", escaped(value)));
        let by = hold.released_by.as_ref().map(|by| format!("\nby {}", by.describe()));
        let reason = hold.reason.as_ref().map(|reason| format!("\nreason: {}", escaped(reason)));
        let end = match &*hold.end {
            HELD => "still held".into(),
            end if hold.deferred => escaped(end) + "\nafter a minimum hold",
            end => escaped(end),
        };
        table.add_row([
            window.clock.format(hold.granted_at_ms),
            hold.holder.describe() + &value.unwrap_or_default(),
            hold.wait_ms.map_or_else(|| "unknown".to_owned(), millis),
            millis(hold.held_ms) + if hold.end == page::UNKNOWN { " or more" } else { "" },
            end + &by.unwrap_or_default() + &reason.unwrap_or_default(),
            hold.token.clone(),
        ]);
    }
    table
}

/// `40 ms`, `1.5 s`, `4 min 7 s`.
fn millis(ms: u64) -> String {
    match ms {
        ..1000 => format!("{ms} ms"),
        1000..60_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        _ => duration(Duration::from_millis(ms)),
    }
}
