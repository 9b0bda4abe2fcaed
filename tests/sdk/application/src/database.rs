//! A temporary PostgreSQL server, written to with the product's fencing statements.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use serde_json::{Value, json};
use ticketing::Domain;
use ticketing::bridge::fencing::{Claims, Dialect, Fence, Placeholder, Response, Statement, Step, TABLE};

use crate::postgres::Connection;
use crate::record::{Grant, limit};

pub(crate) struct Database {
    /// Stops PostgreSQL when its standard input closes, at the latest when this process exits.
    _launcher: Child,
    port: u16,
    idle: Mutex<Vec<Connection>>,
}

impl Database {
    pub(crate) fn start() -> Self {
        let mut command = Command::new("python3");
        command.args([concat!(env!("CARGO_MANIFEST_DIR"), "/../../support/databases.py"), "postgresql"]);
        let mut launcher =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("start python3");
        let ports = BufReader::new(launcher.stdout.take().unwrap()).lines().next().expect("start PostgreSQL");
        let ports: Value = serde_json::from_str(&ports.unwrap()).unwrap();
        let port = ports["postgresql"].as_u64().unwrap().try_into().unwrap();

        let mut connection = Connection::open(port);
        connection.query(&Dialect::Postgres.schema(TABLE).unwrap());
        connection
            .query("CREATE TABLE writes (key text, token numeric, generation numeric, slot int, id serial)");
        Self { _launcher: launcher, port, idle: Mutex::new(vec![connection]) }
    }

    /// Inserts a row in a fenced transaction. Returns `false` if the grant is stale.
    pub(crate) fn write(&self, grant: &Grant) -> bool {
        let idle = self.idle.lock().unwrap().pop();
        let mut connection = idle.unwrap_or_else(|| Connection::open(self.port));
        connection.query("BEGIN");
        let is_accepted = guard(&mut connection, grant);
        if is_accepted {
            let Grant { key, token, generation, slot } = grant;
            connection.query(&format!(
                "INSERT INTO writes VALUES ('{key}', {token}, {generation}, {slot}); COMMIT"
            ));
        } else {
            connection.query("ROLLBACK");
        }
        self.idle.lock().unwrap().push(connection);
        is_accepted
    }

    /// The committed writes, in the order of their insertion.
    pub(crate) fn rows(&self) -> Vec<Grant> {
        let rows =
            Connection::open(self.port).query("SELECT key, token, generation, slot FROM writes ORDER BY id");
        let fields = rows.iter().map(|row| row.iter().flatten().map(String::as_str).collect::<Vec<_>>());
        fields.map(|fields| Grant::parse(&fields).unwrap()).collect()
    }
}

fn guard(connection: &mut Connection, grant: &Grant) -> bool {
    let mut fence =
        Fence::new(Dialect::Postgres, Placeholder::Numbered, TABLE, claims(grant), Some(true)).unwrap();
    loop {
        match fence.step() {
            Step::Execute(statement) => fence.record(execute(connection, &statement)),
            Step::Accept => return true,
            Step::Reject(rejection) if rejection.reason.as_str() == "stale_token" => return false,
            step @ (Step::Reject(_) | Step::Fail) => panic!("the fence failed: {step:?}"),
        }
    }
}

fn claims(Grant { key, token, generation, slot }: &Grant) -> Claims {
    // All tokens come from one cluster, so the value of the domain is irrelevant.
    let mut grant = json!({ "key": key, "token": token, "domain": Domain::default().to_string() });
    if limit(key) > 1 {
        (grant["generation"], grant["slot"], grant["limit"]) =
            (json!(generation), json!(slot), json!(limit(key)));
    }
    Claims::parse([], [grant.to_string()]).unwrap()
}

fn execute(connection: &mut Connection, statement: &Statement) -> Response {
    let mut sql = statement.sql.clone();
    // In reverse, because `$1` is a prefix of `$10`. No value contains a quote.
    for (index, parameter) in statement.parameters.iter().enumerate().rev() {
        sql = sql.replace(&format!("${}", index + 1), &format!("'{}'::text", parameter.value));
    }
    let row = connection.query(&sql).into_iter().next().unwrap_or_default();
    if statement.returns_row { Response::Row(row) } else { Response::Done { in_transaction: None } }
}
