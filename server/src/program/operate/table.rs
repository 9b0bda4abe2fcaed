//! Formats a server's status for the terminal.

use std::fmt::Write as _;

use serde_json::Value;
use ticketing_admin_client::health_text;

/// Renders the JSON of `/status` as text.
pub(crate) fn of(status: &Value) -> String {
    let text = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    };
    let mut page = String::new();
    let mut line = |name: &str, value: String| page += &format!("{name:<11}{value}\n");
    let obstacle = &status["obstacle"];
    let ready = if obstacle.is_null() { "yes".to_owned() } else { format!("no: {}", text(obstacle)) };
    line("ready", ready);
    line("mode", text(&status["mode"]));
    // A node that waits for `--readdress` serves no domain yet, but has one.
    line(
        "domain",
        text(if status["domain"].is_null() { &status["cluster"]["identity"] } else { &status["domain"] }),
    );
    line("held locks", text(&status["locks"]["held"]));
    line("waiters", text(&status["waiters"]["waiting"]));
    line("clients", text(&status["connections"]["open"]));
    if let Some(digest) = status["policy"]["digest"].as_str() {
        line("policy", digest.to_owned());
    }
    for warning in status["warnings"].as_array().into_iter().flatten() {
        line("warning", text(warning));
    }
    let cluster = &status["cluster"];
    if cluster.is_null() {
        return page;
    }
    line("node", format!("{} (id {})", text(&cluster["slot"]), text(&cluster["node"])));
    line("role", text(&cluster["role"]));
    line("term", text(&cluster["term"]));
    line("applied", text(&cluster["applied"]));
    line("state", text(&cluster["state_hash"]));
    if let Some(plan) = status["plan_summary"].as_str() {
        line("plan", plan.to_owned());
    }
    let leader = &cluster["leader"]["node"];
    let rows = [("voter", &cluster["voters"]), ("learner", &cluster["learners"])];
    let rows = rows.iter().flat_map(|(kind, members)| {
        members.as_array().into_iter().flatten().map(move |member| (*kind, member))
    });
    let mut rows = rows.peekable();
    if rows.peek().is_some() {
        // Writing to a string cannot fail, here and below.
        let _ = writeln!(
            page,
            "\n{:<10} {:<12} {:<8} {:<22} {:<22} {:>8} {:>12} {:>8}  STATE",
            "NODE", "ID", "", "PEERS", "CLIENTS", "CONTACT", "MATCHED", "WORST"
        );
    }
    // Member health over the last 30 seconds.
    let known = status["members"].as_array().map_or(&[][..], Vec::as_slice);
    for (kind, member) in rows {
        let kind = if &member["node"] == leader { "leader" } else { kind };
        let millis =
            |time: &Value| if time.is_null() { "-".to_owned() } else { format!("{} ms", text(time)) };
        let health = known.iter().find(|known| known["node"] == member["node"]).unwrap_or(&Value::Null);
        let _ = writeln!(
            page,
            "{:<10} {:<12} {:<8} {:<22} {:<22} {:>8} {:>12} {:>8}  {}",
            text(&member["slot"]),
            text(&member["node"]),
            kind,
            text(&member["peer"]),
            text(&member["client"]),
            millis(&member["heard_ms_ago"]),
            text(&member["matched"]),
            millis(&health["worst"]["silence_ms"]),
            health_text(health["problem"].as_str().or(health["health"].as_str()).unwrap_or_default()),
        );
    }
    page
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn standalone_server_has_no_member_table() {
        let page = of(&json!({ "mode": "single", "obstacle": null, "cluster": null }));
        assert!(page.contains("ready      yes") && !page.contains("NODE"), "{page}");
    }

    #[test]
    fn the_leader_is_marked() {
        let member = |node: u64| {
            json!({ "node": node, "slot": format!("n{node}"), "peer": "p:1", "client": "c:1",
            "heard_ms_ago": node, "matched": 7 })
        };
        let page = of(&json!({
            "obstacle": "no leader is known",
            "warnings": ["Member n1 is slow to respond"],
            "members": [{ "node": 1, "health": "slow", "worst": { "silence_ms": 345, "behind": 0 } },
                { "node": 9, "health": "well" }],
            "cluster": { "leader": member(2), "voters": [member(1), member(2)], "learners": [member(9)] },
        }));
        assert!(page.contains("no: no leader is known"), "{page}");
        let row = |name: &str| page.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
        assert!(row("n1").ends_with(" 345 ms  slow") && row("n2").ends_with("-  -"), "{page}");
        assert!(row("n9").ends_with("  healthy"), "{page}");
        assert!(page.contains("warning    Member n1 is slow to respond"), "{page}");
        assert!(row("n1").contains("voter") && row("n2").contains("leader") && row("n9").contains("learner"));
    }

    #[test]
    fn unexpected_json_renders_as_dashes() {
        assert!(of(&json!([1, 2])).contains("mode       -"));
    }
}
