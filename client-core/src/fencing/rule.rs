//! The fencing rule as a state machine.

use std::collections::VecDeque;

use super::claims::{Claims, FenceRow};
use super::dialect::{Dialect, READ_ONLY, Table};
use super::rejection::{InvalidInput, Reason, Rejection};
use super::statement::{Parameter, Placeholder, Statement};
use super::{batch, mariadb, snapshot};

/// What the caller of a [`Fence`] must do next. Exhaustive, because no step is safe to ignore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Execute the statement in the writing transaction, and [record](Fence::record) its result.
    Execute(Statement),
    /// Every lock passed its fence. Write and commit in the same transaction.
    Accept,
    /// Roll back the transaction, and report the rejection.
    Reject(Rejection),
    /// Report the driver's error for the first statement that [failed](Response::Failed).
    Fail,
}

/// The result of a [`Statement`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// The columns of the first row, as text. Empty if the statement returned no row.
    Row(Vec<Option<String>>),
    /// A statement that returns no row succeeded.
    Done {
        /// Whether a transaction is open afterwards, if the driver reports that.
        in_transaction: Option<bool>,
    },
    /// The driver reported an error. Keep it for [`Step::Fail`], because the fence may find its cause.
    Failed,
    /// Like `Failed`, with the driver's message, from which the fence recognizes some causes.
    Error(String),
}

/// The check of one or more locks against the fence table, in one transaction.
#[derive(Debug)]
pub struct Fence {
    dialect: Dialect,
    placeholder: Placeholder,
    table: Table,
    /// In the order of their rows. Never empty.
    locks: Vec<FenceRow>,
    /// The statements that remain.
    tasks: VecDeque<Task>,
    /// Final once no task remains.
    verdict: Step,
    snapshot: snapshot::Check,
    /// PostgreSQL's transaction ID, as of the table's description.
    transaction: Option<String>,
}

/// One statement. A `usize` is an index into `locks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    Inspect,

    // PostgreSQL.
    /// Replaces the inspection for a standard table, and otherwise precedes it.
    Describe,
    Batch,

    // MySQL, MariaDB and SQLite.
    Detect,
    LockRows {
        timeout_secs: u32,
    },
    Upsert(usize),
    Select(usize),
    /// Follows a snapshot conflict, to report a stale token in preference to it.
    SelectAfterConflict(usize),
    Count(usize),

    // These prove that a transaction is open, unless the driver or the server has reported that.
    Savepoint,
    /// Fails outside a transaction, because the savepoint is gone.
    ReleaseSavepoint,
    /// Fails inside a transaction. SQLite's savepoints also work outside one.
    Begin,
}

impl Fence {
    /// Starts a check. `in_transaction` is whether a transaction is open or starts with the first statement.
    ///
    /// Pass `None` unless the driver has that from the database, because an error can end a transaction without
    /// the knowledge of the object that represents it. The fence then finds out for itself.
    ///
    /// # Errors
    /// An invalid table name or claim, or no claim at all.
    pub fn new(
        dialect: Dialect,
        placeholder: Placeholder,
        table: &str,
        claims: Claims,
        in_transaction: Option<bool>,
    ) -> Result<Self, InvalidInput> {
        let (locks, table) = (claims.into_locks(dialect)?, Table::new(table)?);
        // On PostgreSQL, a statement that fails on a missing table aborts the transaction, so the inspection
        // comes first. The others need it last. In MySQL a plain read establishes the transaction's snapshot, and
        // in SQLite a transaction that has already read cannot wait for another writer.
        let tasks = match dialect {
            Dialect::Postgres => [Task::Describe, Task::Batch].into(),
            Dialect::MySql => [Task::Detect, Task::Inspect].into(),
            Dialect::Sqlite => {
                let probe = in_transaction.is_none().then_some(Task::Begin);
                check_each(locks.len()).chain([Task::Inspect]).chain(probe).collect()
            }
        };
        let (verdict, snapshot) = (Step::Accept, snapshot::Check::None);
        let mut fence =
            Self { dialect, placeholder, table, locks, tasks, verdict, snapshot, transaction: None };
        if in_transaction == Some(false) {
            fence.finish(fence.reject(0, Reason::NoTransaction));
        }
        Ok(fence)
    }

    /// Returns the next statement, or the verdict. Only [`record`](Self::record) changes it.
    #[must_use]
    pub fn step(&self) -> Step {
        let sql = self.dialect.sql();
        let Some(&task) = self.tasks.front() else { return self.verdict.clone() };
        Step::Execute(match task {
            Task::Inspect => match self.table.parts() {
                (Some(_), _) => self.statement(&sql.inspect.replace(sql.qualify.0, sql.qualify.1), 0, true),
                (None, _) => self.statement(sql.inspect, 0, true),
            },
            Task::Describe => self.statement(batch::DESCRIBE, 0, true),
            Task::Batch => batch::upsert(&self.table, &self.locks, self.placeholder),
            Task::Detect => self.statement(mariadb::DETECT, 0, true),
            Task::LockRows { timeout_secs } => {
                mariadb::lock_rows(&self.table, &self.locks, timeout_secs, self.snapshot, self.placeholder)
            }
            Task::Upsert(index) => self.statement(self.snapshot.upsert(), index, false),
            Task::Select(index) | Task::SelectAfterConflict(index) => {
                self.statement(self.snapshot.select(), index, true)
            }
            Task::Count(index) => self.statement(snapshot::COUNT, index, false),
            Task::Savepoint => self.statement("SAVEPOINT ticketing_guard", 0, false),
            Task::ReleaseSavepoint => self.statement("RELEASE SAVEPOINT ticketing_guard", 0, false),
            Task::Begin => self.statement("BEGIN", 0, false),
        })
    }

    /// Records the result of the current statement. Has no effect after the verdict.
    pub fn record(&mut self, response: Response) {
        let Some(task) = self.tasks.pop_front() else { return };
        match response {
            Response::Row(row) => self.on_success(task, &row),
            Response::Done { in_transaction: Some(false) } => {
                self.finish(self.reject(0, Reason::NoTransaction));
            }
            Response::Done { in_transaction } => {
                if in_transaction.is_some() {
                    self.tasks
                        .retain(|it| !matches!(it, Task::Savepoint | Task::ReleaseSavepoint | Task::Begin));
                }
                self.on_success(task, &[]);
            }
            Response::Failed => self.on_failure(task, None),
            Response::Error(message) => self.on_failure(task, Some(&message)),
        }
    }

    fn on_success(&mut self, task: Task, row: &[Option<String>]) {
        let result = match task {
            Task::Describe => {
                self.transaction = column(row, 2).map(str::to_owned);
                if !batch::is_standard(row) {
                    self.tasks.push_front(Task::Inspect);
                }
                Ok(())
            }
            Task::Inspect => self.check_table(row),
            // A pool or a connection in autocommit mode runs each statement in its own transaction.
            Task::Batch if !row.is_empty() && column(row, 2) != self.transaction.as_deref() => {
                Err(self.reject(0, Reason::NoTransaction))
            }
            Task::Batch => {
                let stored = batch::parse(column(row, 1).unwrap_or_default());
                self.locks.iter().enumerate().try_for_each(|(index, lock)| {
                    self.check_row(index, stored.get(&lock.row).map_or(&[], Vec::as_slice))
                })
            }
            Task::Detect => {
                self.plan_mysql(row);
                Ok(())
            }
            Task::Select(index) if column(row, 2).is_none() => self.check_row(index, row),
            Task::Select(index) => self.check_row(index, row).and_then(|()| Err(self.reject_snapshot(index))),
            Task::SelectAfterConflict(index) => match self.check_row(index, row) {
                // The conflict has rolled back any new row.
                Err(Step::Reject(Rejection { reason: Reason::UnusableFence(_), .. })) => Ok(()),
                result => result,
            },
            Task::Begin => Err(self.reject(0, Reason::NoTransaction)),
            Task::LockRows { .. }
            | Task::Upsert(_)
            | Task::Count(_)
            | Task::Savepoint
            | Task::ReleaseSavepoint => Ok(()),
        };
        if let Err(verdict) = result {
            self.conclude(verdict);
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "any other failure is reported as it is")]
    fn on_failure(&mut self, task: Task, message: Option<&str>) {
        let mentions = |phrase: &&str| message.is_some_and(|it| it.contains(phrase));
        match task {
            _ if self.dialect.sql().read_only_errors.iter().any(mentions) => {
                self.finish(self.reject_read_only());
            }
            Task::Begin if message.is_none() || mentions(&"within a transaction") => {}
            Task::ReleaseSavepoint if mentions(&"SAVEPOINT ticketing_guard ") => {
                self.finish(self.reject(0, Reason::NoTransaction));
            }
            Task::Upsert(index) if mentions(&snapshot::CONFLICT) => self.on_conflict(index),
            _ => self.conclude(Step::Fail),
        }
    }

    /// Rejects the snapshot, unless a lock from `index` on has a stale token.
    fn on_conflict(&mut self, index: usize) {
        self.verdict = self.reject_snapshot(index);
        self.tasks = (index..self.locks.len()).map(Task::SelectAfterConflict).collect();
    }

    /// Chooses the statements from the result of [`mariadb::DETECT`].
    fn plan_mysql(&mut self, row: &[Option<String>]) {
        let (rows, mut tasks) = (0..self.locks.len(), VecDeque::new());
        if let Some(Ok(timeout_secs)) = column(row, 0).map(str::parse) {
            tasks.push_back(Task::LockRows { timeout_secs });
        }
        if column(row, 1) == Some("1") {
            self.snapshot = snapshot::Check::Server;
            tasks.extend(check_each(rows.end));
        } else {
            // The first select establishes the snapshot, so every row must be locked by then.
            self.snapshot = snapshot::Check::Counter;
            tasks.extend(
                [Task::Upsert, Task::Select, Task::Count].into_iter().flat_map(|it| rows.clone().map(it)),
            );
        }
        if column(row, 2) != Some("1") {
            tasks.extend([Task::Savepoint, Task::ReleaseSavepoint]);
        }
        tasks.append(&mut self.tasks);
        self.tasks = tasks;
    }

    fn finish(&mut self, verdict: Step) {
        self.tasks.clear();
        self.verdict = verdict;
    }

    /// Like `finish`, but a pending inspection still runs. An unusable table is a more helpful error than the
    /// failure that it causes.
    fn conclude(&mut self, verdict: Step) {
        self.tasks.retain(|it| *it == Task::Inspect);
        self.verdict = verdict;
    }

    fn statement(&self, template: &str, index: usize, returns_row: bool) -> Statement {
        let FenceRow { row, token, domain, .. } = &self.locks[index];
        let (schema, table) = self.table.parts();
        let text = |name, value| Parameter { name, value, is_binary: false };
        let key = |name, value| Parameter { name, value, is_binary: self.dialect == Dialect::MySql };
        let mut parameters = vec![
            key("key", row.clone()),
            text("domain", domain.to_string()),
            // Zero-padded, so that text order matches numeric order.
            text("token", format!("{token:020}")),
            text("schema", schema.unwrap_or_default().to_owned()),
            text("table", table.to_owned()),
            text("name", self.table.name().to_owned()),
        ];
        if self.snapshot == snapshot::Check::Counter {
            parameters.push(key("counter", snapshot::counter_row(row)));
        }
        Statement::new(&self.table.substitute(template), self.placeholder, &parameters, returns_row)
    }

    fn reject(&self, index: usize, reason: Reason) -> Step {
        let FenceRow { key, token, .. } = &self.locks[index];
        Step::Reject(Rejection { key: key.clone(), token: *token, reason })
    }

    fn reject_snapshot(&self, index: usize) -> Step {
        self.reject(index, snapshot::rejection(&self.locks[index].key))
    }

    fn reject_read_only(&self) -> Step {
        let message = format!(
            "fence table {} is not writable: the transaction is read-only. Readers also store a token, so \
             guard in a read-write transaction on the primary (see \"Concurrent readers\" in docs/concepts/fencing.md)",
            self.table.name()
        );
        self.reject(0, Reason::UnusableFence(message))
    }

    /// Checks that the table can durably store every key and token.
    fn check_table(&self, row: &[Option<String>]) -> Result<(), Step> {
        let sql = self.dialect.sql();
        let problem = match (column(row, 0), column(row, 1)) {
            (Some(READ_ONLY), _) => return Err(self.reject_read_only()),
            (Some(storage), Some(columns)) if storage == sql.storage && sql.columns.contains(&columns) => {
                return Ok(());
            }
            (Some(storage), Some(columns)) => format!(
                "has columns ({columns}) and storage {storage}, which cannot durably store every key and \
                 token. Expected schema"
            ),
            _ => "does not exist; create it with".to_owned(),
        };
        let (table, schema) = (self.table.name(), self.table.substitute(sql.schema));
        Err(self.reject(0, Reason::UnusableFence(format!("fence table {table} {problem}:\n{schema}"))))
    }

    /// Checks that the row holds the lock's domain, and no later holder's token, after the upsert.
    fn check_row(&self, index: usize, row: &[Option<String>]) -> Result<(), Step> {
        let FenceRow { key, token, max_seen, domain, .. } = &self.locks[index];
        let reason = match (column(row, 0), column(row, 1).map(str::parse)) {
            (Some(seen_domain), _) if seen_domain != domain.to_string() => {
                Reason::ForeignDomain { domain: *domain, seen_domain: seen_domain.to_owned() }
            }
            (Some(_), Some(Ok(seen))) if (*token..=*max_seen).contains(&seen) => return Ok(()),
            (Some(_), Some(Ok(seen))) if seen > *max_seen => Reason::StaleToken { seen },
            _ => Reason::UnusableFence(format!(
                "fence table {} has no valid domain and token for lock {key:?}",
                self.table.name()
            )),
        };
        Err(self.reject(index, reason))
    }
}

/// Stores and then checks each of `count` rows.
fn check_each(count: usize) -> impl Iterator<Item = Task> {
    (0..count).flat_map(|index| [Task::Upsert(index), Task::Select(index)])
}

fn column(row: &[Option<String>], index: usize) -> Option<&str> {
    row.get(index)?.as_deref()
}

#[cfg(test)]
mod tests;
