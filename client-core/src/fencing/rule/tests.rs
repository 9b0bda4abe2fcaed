use std::collections::HashMap;

use serde_json::json;
use ticketing_protocol::handshake::Domain;

use super::super::claims::Claim;
use super::super::dialect::TABLE;
use super::*;

const DOMAIN: Domain = Domain([0x5a; 16]);
const DIALECTS: [Dialect; 3] = [Dialect::Postgres, Dialect::MySql, Dialect::Sqlite];
const DONE: Response = Response::Done { in_transaction: None };

fn start(dialect: Dialect, locks: &[(&str, u64)]) -> Result<Fence, InvalidInput> {
    let claims = locks.iter().map(|&(key, token)| Claim { key, token, domain: Some(DOMAIN), share: None });
    Fence::new(dialect, Placeholder::Numbered, TABLE, claims.collect(), None).map(detected)
}

/// Reports a MariaDB server whose guard needs only an upsert and a select for each row.
fn detected(mut fence: Fence) -> Fence {
    if fence.dialect == Dialect::MySql {
        fence.record(row("", "1", Some("1")));
    }
    fence
}

fn row(first: &str, second: &str, transaction: Option<&str>) -> Response {
    Response::Row([Some(first), Some(second), transaction].map(|it| it.map(str::to_owned)).into())
}

fn usable_table(dialect: Dialect, transaction: Option<&str>) -> Response {
    row(dialect.sql().storage, dialect.sql().columns[0], transaction)
}

/// The description of a PostgreSQL table that was created from the default schema.
fn standard_table(transaction: &str) -> Response {
    let columns =
        r#"{"(-1,ctid,27,-1,0)","(1,lock_key,25,-1,100)","(2,domain,25,-1,100)","(3,token,1700,1310724,0)"}"#;
    row("pf1", columns, Some(transaction))
}

fn batch(stored: &serde_json::Value, transaction: Option<&str>) -> Response {
    row("0", &stored.to_string(), transaction)
}

fn verdict(dialect: Dialect, responses: impl IntoIterator<Item = Response>) -> &'static str {
    verdict_of(start(dialect, &[("a", 7)]).unwrap(), responses)
}

fn verdict_of(mut fence: Fence, responses: impl IntoIterator<Item = Response>) -> &'static str {
    for response in responses {
        assert!(matches!(fence.step(), Step::Execute(_)));
        fence.record(response);
    }
    let verdict = fence.step();
    fence.record(Response::Done { in_transaction: Some(false) });
    assert_eq!(fence.step(), verdict);
    match verdict {
        Step::Execute(_) => "execute",
        Step::Accept => "accept",
        Step::Reject(rejection) => rejection.reason.as_str(),
        Step::Fail => "fail",
    }
}

/// Runs against a simulated table. Returns the verdict, and each upserted key or inspected table in order.
fn simulate(mut fence: Fence, table: &mut HashMap<String, u64>) -> (Vec<String>, Step) {
    let mut order = Vec::new();
    while let Step::Execute(Statement { parameters, returns_row, .. }) = fence.step() {
        let value = |name| parameters.iter().find(|it| it.name == name).map(|it| it.value.as_str());
        let mut upsert = |key: &str, token: u64| {
            assert!(key.len() <= 128);
            order.push(key.to_owned());
            *table.entry(key.to_owned()).and_modify(|it| *it = token.max(*it)).or_insert(token)
        };
        let response = if let Some(claims) = value("claims") {
            let claims: Vec<serde_json::Value> = serde_json::from_str(claims).unwrap();
            let stored = claims.iter().map(|claim| {
                let key = claim["key"].as_str().unwrap();
                (key, json!([claim["domain"], upsert(key, claim["token"].as_u64().unwrap()).to_string()]))
            });
            batch(&stored.collect(), Some("1"))
        } else if let Some(name) = value("name") {
            order.push(name.to_owned());
            standard_table("1")
        } else if fence.dialect == Dialect::Postgres {
            let key = value("key").unwrap();
            let stored = upsert(key, value("token").unwrap().parse().unwrap());
            batch(&json!({ key: [value("domain"), stored.to_string()] }), Some("1"))
        } else if let Some(name) = value("table") {
            order.push(name.to_owned());
            usable_table(fence.dialect, None)
        } else if returns_row {
            row(&DOMAIN.to_string(), &table[value("key").unwrap()].to_string(), None)
        } else {
            upsert(value("key").unwrap(), value("token").unwrap().parse().unwrap());
            Response::Done { in_transaction: Some(true) }
        };
        fence.record(response);
    }
    (order, fence.step())
}

fn run(dialect: Dialect, locks: &[(&str, u64)]) -> (Vec<String>, Step) {
    simulate(start(dialect, locks).unwrap(), &mut HashMap::new())
}

#[test]
fn rows_are_locked_in_key_order_and_before_any_snapshot() {
    for dialect in DIALECTS {
        let (order, verdict) = run(dialect, &[("b", 1), ("a", 3), ("B", 2), ("a", 3)]);
        let first = dialect == Dialect::Postgres;
        assert_eq!(order, if first { [TABLE, "B", "a", "b"] } else { ["B", "a", "b", TABLE] });
        assert_eq!(verdict, Step::Accept);
    }
}

#[test]
fn lower_of_two_tokens_for_one_key_is_stale() {
    for dialect in DIALECTS {
        let stale = Rejection { key: "b".into(), token: 7, reason: Reason::StaleToken { seen: 9 } };
        assert_eq!(run(dialect, &[("a", 1), ("b", 7), ("b", 9)]).1, Step::Reject(stale));
    }
}

/// Presents a grant to a simulated table. Returns the verdict and the number of upserts.
fn present(dialect: Dialect, table: &mut HashMap<String, u64>, fields: &str) -> (Step, usize) {
    let json = format!(r#"{{"key":"{}","domain":"{DOMAIN}",{fields}}}"#, "k".repeat(128));
    let claims = Claims::parse([], [json]).unwrap();
    let fence = detected(Fence::new(dialect, Placeholder::Numbered, TABLE, claims, None).unwrap());
    // A rejection rolls back.
    let mut changed = table.clone();
    let (order, verdict) = simulate(fence, &mut changed);
    if verdict == Step::Accept {
        *table = changed;
    }
    (verdict, order.len() - 1)
}

#[test]
fn shares_are_fenced_by_generation_and_permits_also_by_slot() {
    let share = |token, generation, slot, limit| {
        format!(r#""token":{token},"generation":{generation},"slot":{slot},"limit":{limit}"#)
    };
    for dialect in DIALECTS {
        let table = &mut HashMap::new();
        // The grant, the token that makes it stale, and the upserts of an accepted grant.
        for (fields, seen, expected_upserts) in [
            (share(11, 10, 1, 65_535), None, 1),
            (share(10, 10, 0, 65_535), None, 1),
            (r#""token":9"#.to_owned(), Some(10), 0),
            (r#""token":12"#.to_owned(), None, 1),
            (share(11, 10, 1, 65_535), Some(12), 0),
            (share(15, 13, 0, 2), None, 2),
            (share(14, 13, 1, 2), None, 2),
            (share(13, 13, 0, 2), Some(15), 0),
            // A share's bare token rejects only the lower tokens of its generation.
            (r#""token":15"#.to_owned(), None, 1),
            (share(14, 13, 1, 2), Some(15), 0),
            (share(15, 13, 0, 2), None, 2),
            (share(16, 13, 1, 2), None, 2),
            (share(17, 17, 0, 2), None, 2),
            (share(16, 13, 1, 2), Some(17), 0),
        ] {
            match present(dialect, table, &fields) {
                (Step::Reject(rejection), _) => {
                    assert_eq!((rejection.reason.seen(), rejection.key.len()), (seen, 128), "{fields}");
                }
                (step, upserts) => {
                    assert_eq!((step, seen), (Step::Accept, None), "{fields}");
                    assert_eq!(upserts, expected_upserts, "{fields}");
                }
            }
        }
    }
}

#[test]
fn unusable_table_overrides_every_other_verdict() {
    let (table, missing) = (usable_table(Dialect::MySql, None), Response::Row(vec![None; 3]));
    let stored = |token| vec![DONE, row(&DOMAIN.to_string(), token, None)];
    for (responses, expected) in [
        (stored("7"), "accept"),
        (stored("8"), "stale_token"),
        (stored("7.0"), "unusable_fence"),
        (vec![DONE, Response::Row(Vec::new())], "unusable_fence"),
        (vec![DONE, row("other", "7", None)], "foreign_domain"),
        (vec![Response::Failed], "fail"),
        (vec![Response::Error("deadlock on key read-only".into())], "fail"),
    ] {
        let then = |last: &Response| verdict(Dialect::MySql, responses.iter().chain([last]).cloned());
        assert_eq!([then(&table), then(&missing)], [expected, "unusable_fence"]);
        assert_eq!(then(&Response::Failed), "fail");
    }
}

#[test]
fn mysql_domain_column_can_have_a_fixed_or_a_variable_length() {
    for token in ["bigint unsigned", "bigint(20) unsigned"] {
        for (domain, expected) in [
            ("char(32)", "accept"),
            ("varchar(32)", "accept"),
            ("char(31)", "unusable_fence"),
            ("varchar(31)", "unusable_fence"),
        ] {
            let columns = format!("domain {domain}, lock_key varbinary(128) PRIMARY KEY, token {token}");
            let responses = [DONE, row(&DOMAIN.to_string(), "7", None), row("InnoDB", &columns, None)];
            assert_eq!(verdict(Dialect::MySql, responses), expected, "{columns}");
        }
    }
}

#[test]
fn autocommit_is_detected_if_the_driver_cannot_report_it_in_advance() {
    assert_eq!(verdict(Dialect::MySql, [Response::Done { in_transaction: Some(false) }]), "no_transaction");
    for (second, expected) in [("1000", "accept"), ("1001", "no_transaction")] {
        let stored = batch(&json!({ "a": [DOMAIN.to_string(), "7"] }), Some(second));
        assert_eq!(verdict(Dialect::Postgres, [standard_table("1000"), stored]), expected);
    }
}

#[test]
fn postgres_table_is_inspected_unless_its_description_is_standard() {
    let Response::Row(standard) = standard_table("1") else { unreachable!() };
    let stored = batch(&json!({ "a": [DOMAIN.to_string(), "7"] }), Some("1"));
    for (old, new) in
        [("pf1", "uf1"), ("pf1", "pt1"), ("pf1", "pf1 2"), ("1310724", "-1"), (",100)", ",950)")]
    {
        let other = Response::Row(standard.iter().map(|it| Some(it.as_ref()?.replace(old, new))).collect());
        let usable = usable_table(Dialect::Postgres, None);
        assert_eq!(verdict(Dialect::Postgres, [other.clone(), usable, stored.clone()]), "accept");
        assert_eq!(verdict(Dialect::Postgres, [other, Response::Row(vec![None; 3])]), "unusable_fence");
    }
}

#[test]
fn transaction_is_probed_unless_it_is_known_to_be_open() {
    let error = |message: &str| Response::Error(message.to_owned());
    let stored = row(&DOMAIN.to_string(), "7", None);
    for (probe, expected) in [
        (error("cannot start a transaction within a transaction"), "accept"),
        (error("interrupted"), "fail"),
        (DONE, "no_transaction"),
    ] {
        let responses = [DONE, stored.clone(), usable_table(Dialect::Sqlite, None), probe];
        assert_eq!(verdict(Dialect::Sqlite, responses), expected);
    }
    let table = usable_table(Dialect::MySql, None);
    for (release, expected) in [
        (vec![DONE, table.clone()], "accept"),
        (vec![error("connection lost"), table], "fail"),
        (vec![error("SAVEPOINT ticketing_guard does not exist")], "no_transaction"),
    ] {
        let claim = Claim { key: "a", token: 7, domain: Some(DOMAIN), share: None };
        let fence =
            Fence::new(Dialect::MySql, Placeholder::Question, TABLE, claim.into(), Some(true)).unwrap();
        let responses = [row("", "0", Some("0")), DONE, stored.clone(), DONE, DONE];
        assert_eq!(verdict_of(fence, responses.into_iter().chain(release)), expected);
    }
}

#[test]
fn batch_passes_only_with_every_row() {
    for (response, expected) in [
        (batch(&json!({ "a": [DOMAIN.to_string(), "7"] }), Some("1")), "accept"),
        (batch(&json!({ "A": [DOMAIN.to_string(), "7"] }), Some("1")), "unusable_fence"),
        (batch(&json!(null), Some("1")), "unusable_fence"),
        (Response::Row(Vec::new()), "unusable_fence"),
        (Response::Failed, "fail"),
    ] {
        assert_eq!(verdict(Dialect::Postgres, [standard_table("1"), response]), expected);
    }
}

#[test]
fn invalid_input_is_rejected() {
    assert_eq!(start(Dialect::Sqlite, &[]).unwrap_err(), InvalidInput::NoLocks);
    assert!(matches!(start(Dialect::Sqlite, &[("a", 1), ("", 1)]), Err(InvalidInput::Key(_))));
    assert!(matches!(start(Dialect::Postgres, &[("a\0", 1)]), Err(InvalidInput::NulInKey(_))));
    assert!(start(Dialect::MySql, &[("a\0", 1)]).is_ok());
    for table in ["", "1a", "Fence", "a b", "a.b.c", ".a", "a.", "a.1", "a\n", &"a".repeat(64)] {
        assert_eq!(Dialect::Sqlite.schema(table), Err(InvalidInput::Table(table.into())));
    }
}
