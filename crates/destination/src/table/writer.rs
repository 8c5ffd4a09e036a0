//! One connection to a forward's database, and the transactions on it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hookgate_base::sqlstate::ErrorClass;
use hookgate_config::target::Target;
use hookgate_config::{ForwardSettings, TableName};
use hookgate_net::{BoxError, Dialer, Failure, left};
use hookgate_store::database::{Addresses, Route, with_timeout};
use hookgate_store::sql::tables::exposure;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, PgConnection};
use tokio::time::{Instant, timeout, timeout_at};

use super::failure::{WriteError, message, text};
use super::row::Row;
use super::sql::{self, Layout};
use super::state;
use super::state::last_write::{LastCheck, reject_renamed};

/// The fraction of the remaining time that is used as `statement_timeout`. Postgres then times out before the client
/// does, and returns an error that gives the reason.
const TIMEOUT_FRACTION: f64 = 0.9;
/// The age at which a connection is replaced, so that it follows a name that has moved.
const LIFETIME: Duration = Duration::from_secs(300);
/// How often rows are written anew because the table was altered. A migration may have several statements.
const MAX_REWRITES: usize = 3;
/// The time limit for a check of the table, for which `status` may be waiting.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a forward writes.
pub(super) struct TargetTable {
    pub(super) forward: Arc<ForwardSettings>,
    pub(super) table: TableName,
    pub(super) target: Arc<Target>,
    dialer: Arc<Dialer>,
}

impl TargetTable {
    pub(super) fn new(
        forward: &Arc<ForwardSettings>,
        dialer: &Arc<Dialer>,
    ) -> Result<Arc<Self>, BoxError> {
        let table = forward
            .table
            .clone()
            .ok_or("`table` is missing: write it in the configuration")?;
        let target = forward
            .database()
            .map_err(|why| format!("`to` {why}"))?
            .target;
        Route::check_files_of(&target).map_err(|why| format!("`to` can't be used: {why}"))?;
        Ok(Arc::new(Self {
            forward: Arc::clone(forward),
            table,
            target,
            dialer: Arc::clone(dialer),
        }))
    }

    /// Runs `work` on a new connection, and does not create the table.
    pub(super) async fn read<T, F>(self: &Arc<Self>, work: F) -> Result<T, String>
    where
        F: for<'c> FnOnce(
            &'c mut PgConnection,
            &'c TableName,
        ) -> BoxFuture<'c, Result<T, WriteError>>,
    {
        let route = self.route().map_err(message)?;
        let mut writer = Writer::new(Arc::clone(self), route.options());
        let result = writer.read(Instant::now() + READ_TIMEOUT, work).await;
        writer.close().await;
        result.map_err(|error| message(writer.explain(&error)))
    }

    /// Opens a route to the database that follows the rules of `outbound`.
    pub(super) fn route(&self) -> Result<Route, Failure> {
        let dialer = Arc::clone(&self.dialer);
        let allowed: Addresses = Box::new(move |host, port| {
            let dialer = Arc::clone(&dialer);
            Box::pin(async move { dialer.addresses(&host, port).await })
        });
        Route::to_destination(&self.target, allowed).map_err(|error| {
            Failure::Unreachable(format!(
                "no connection to {}: {error}",
                self.forward.shown_servers()
            ))
        })
    }
}

pub(super) struct Writer {
    pub(super) place: Arc<TargetTable>,
    options: PgConnectOptions,
    /// The table, with its schema once that is known.
    table: TableName,
    /// The name and type of each of its columns, as last read.
    columns: Vec<(String, String)>,
    /// Only a session that has ended its last transaction in order is kept.
    session: Option<Session>,
    /// Only for a state table.
    pub(super) last_check: LastCheck,
}

struct Session {
    conn: PgConnection,
    opened: Instant,
    /// Read again after an error, which may come from a change of the table.
    layout: Option<Layout>,
    /// Whether the table is known to have the columns for `mode = "state"`.
    has_state_columns: bool,
}

impl Writer {
    pub(super) fn new(place: Arc<TargetTable>, options: &PgConnectOptions) -> Self {
        // Poolers refuse `extra_float_digits`.
        let options = options
            .clone()
            .application_name("hookgate table")
            .extra_float_digits(None);
        let options = options.disable_statement_logging();
        Self {
            table: place.table.clone(),
            columns: Vec::new(),
            place,
            options,
            session: None,
            last_check: LastCheck::default(),
        }
    }

    pub(super) fn explain(&self, fault: &WriteError) -> Failure {
        fault.explained(&self.place.forward, &self.table, &self.place.target.user)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.session.is_some()
    }

    pub(super) async fn close(&mut self) {
        if let Some(session) = self.session.take() {
            // This only spares the server a line in its log.
            let _ = timeout(Duration::from_secs(1), session.conn.close()).await;
        }
    }

    /// Writes the rows into the columns that the table has when they commit.
    pub(super) async fn write(
        &mut self,
        rows: &[&Row],
        deadline: Instant,
    ) -> Result<(), WriteError> {
        for _ in 0..MAX_REWRITES {
            let written = self.write_once(rows, deadline).await;
            let is_altered = match &written {
                Err(WriteError::Altered) => true,
                Err(WriteError::NotJson | WriteError::Writing(sqlx::Error::Database(_))) => {
                    self.is_altered(deadline).await
                }
                _ => false,
            };
            if !is_altered {
                return written;
            }
        }
        self.write_once(rows, deadline).await
    }

    /// Whether the columns are known to have changed since they were read.
    async fn is_altered(&mut self, deadline: Instant) -> bool {
        let Ok(mut session) = self.begin(deadline).await else {
            return false;
        };
        let Ok(Ok(found)) =
            timeout_at(deadline, sql::columns(&mut session.conn, &self.table)).await
        else {
            return false;
        };
        self.roll_back(session, deadline).await;
        found != self.columns
    }

    /// Transaction: the rows commit together. Either all of them replace earlier ones, or none.
    async fn write_once(&mut self, rows: &[&Row], deadline: Instant) -> Result<(), WriteError> {
        let mut session = self.begin(deadline).await?;
        let written = async {
            let layout = match &mut session.layout {
                Some(layout) => layout,
                unknown => unknown.insert(self.examine(&mut session.conn, deadline).await?),
            };
            if !rows.iter().all(|row| layout.holds(row)) {
                return Err(WriteError::NotJson);
            }
            layout
                .write(&mut session.conn, rows, rows.iter().any(|row| row.replaces))
                .await?;

            // Only now, because the insert's lock keeps `alter table` out until the commit:
            // <https://www.postgresql.org/docs/current/explicit-locking.html#LOCKING-TABLES>
            if sql::columns(&mut session.conn, &self.table).await? != self.columns {
                return Err(WriteError::Altered);
            }
            run(&mut session.conn, "commit".to_owned())
                .await
                .map_err(WriteError::Committing)
        };
        let written = timeout_at(deadline, written)
            .await
            .unwrap_or(Err(WriteError::Late));
        match &written {
            Ok(()) => self.session = Some(session),
            Err(fault) if fault.may_be_row_error() || matches!(fault, WriteError::Altered) => {
                self.roll_back(session, deadline).await
            }
            Err(_) => {}
        }
        written
    }

    /// Writes one row. If Postgres can't hold its body as `jsonb`, the row gets no `payload`.
    pub(super) async fn write_alone(
        &mut self,
        row: &mut Row,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let written = self.write(&[&*row], deadline).await;
        if !row.is_json || !written.as_ref().is_err_and(WriteError::may_be_json_error) {
            return written;
        }

        // The cause may as well be a constraint or a trigger of the table.
        let mut session = self.begin(deadline).await?;
        let tried = timeout_at(deadline, sql::try_as_json(&mut session.conn, row))
            .await
            .map_err(|_| WriteError::Late)?;
        self.roll_back(session, deadline).await;
        if !tried
            .map_err(WriteError::Writing)
            .is_err_and(|fault| fault.may_be_json_error())
        {
            return written;
        }
        row.is_json = false;
        self.write(&[&*row], deadline).await
    }

    /// Runs `work` in a transaction, after creating or checking the table of current state.
    pub(super) async fn in_state_table<T, F>(
        &mut self,
        deadline: Instant,
        work: F,
    ) -> Result<T, WriteError>
    where
        F: for<'c> FnOnce(
            &'c mut PgConnection,
            &'c TableName,
        ) -> BoxFuture<'c, Result<T, WriteError>>,
    {
        let mut session = self.begin(deadline).await?;
        let transaction = async {
            if !session.has_state_columns {
                self.read_columns(&mut session.conn, deadline).await?;
                state::sql::check_columns(&self.table, &self.columns).map_err(WriteError::Unfit)?;
                session.has_state_columns = true;
            }

            let value = work(&mut session.conn, &self.table).await?;
            run(&mut session.conn, "commit".to_owned())
                .await
                .map_err(WriteError::Committing)?;
            Ok::<T, WriteError>(value)
        };

        let result = timeout_at(deadline, transaction)
            .await
            .unwrap_or(Err(WriteError::Late));
        let is_row_error = result.as_ref().is_err_and(WriteError::may_be_row_error);
        if is_row_error {
            self.roll_back(session, deadline).await;
        } else if result.is_ok() {
            self.session = Some(session);
        }
        result
    }

    async fn read<T, F>(&mut self, deadline: Instant, work: F) -> Result<T, WriteError>
    where
        F: for<'c> FnOnce(
            &'c mut PgConnection,
            &'c TableName,
        ) -> BoxFuture<'c, Result<T, WriteError>>,
    {
        let mut session = self.begin(deadline).await?;
        let reading = async {
            let table = sql::locate(&mut session.conn, &self.place.table).await?;
            let value = work(&mut session.conn, &table).await?;
            Ok::<T, WriteError>(value)
        };

        let result = timeout_at(deadline, reading)
            .await
            .map_err(|_| WriteError::Late)?;
        self.roll_back(session, deadline).await;
        result
    }

    async fn roll_back(&mut self, mut session: Session, deadline: Instant) {
        session.layout = None;
        session.has_state_columns = false;
        if let Ok(Ok(())) =
            timeout_at(deadline, run(&mut session.conn, "rollback".to_owned())).await
        {
            self.session = Some(session);
        }
    }

    /// Begins a transaction, on a new connection if the kept one has broken meanwhile.
    async fn begin(&mut self, deadline: Instant) -> Result<Session, WriteError> {
        if self
            .session
            .as_ref()
            .is_some_and(|session| session.opened.elapsed() > LIFETIME)
        {
            self.close().await;
        }
        if let Some(mut session) = self.session.take() {
            // A dead connection may never respond, so keep at least half of the time for a new one.
            let patience = self.place.target.connect_timeout.min(left(deadline) / 2);
            if with_timeout(patience, run(&mut session.conn, beginning(deadline)))
                .await
                .is_ok()
            {
                return Ok(session);
            }
        }

        let opening = async {
            let mut conn = self.options.connect().await?;
            run(&mut conn, beginning(deadline)).await?;
            Ok::<_, sqlx::Error>(Session {
                conn,
                opened: Instant::now(),
                layout: None,
                has_state_columns: false,
            })
        };
        with_timeout(left(deadline), Box::pin(opening))
            .await
            .map_err(WriteError::Connecting)
    }

    async fn examine(
        &mut self,
        conn: &mut PgConnection,
        deadline: Instant,
    ) -> Result<Layout, WriteError> {
        self.read_columns(conn, deadline).await?;
        Layout::new(&self.table, &self.columns)
            .map_err(|why| WriteError::Unfit(format!("{} {why}", self.table)))
    }

    /// Reads the table's columns, in a transaction that is open before and after.
    ///
    /// Transaction: a missing table is created and committed by itself, so that it stays if the first row is refused.
    async fn read_columns(
        &mut self,
        conn: &mut PgConnection,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        self.table = sql::locate(conn, &self.place.table).await?;
        let mut columns = sql::columns(conn, &self.table).await?;
        if columns.is_empty() {
            sql::lock(conn).await?;
            if sql::columns(conn, &self.table).await?.is_empty() {
                self.create(conn).await?;
            }
            run(conn, format!("commit; {}", beginning(deadline))).await?;
            columns = sql::columns(conn, &self.table).await?;
        }
        self.columns = columns;
        Ok(())
    }

    async fn create(&self, conn: &mut PgConnection) -> Result<(), WriteError> {
        let table = &self.table;
        reject_renamed(conn, &self.place, self.last_check.write.as_ref()).await?;
        if let Some(name) = sql::similar_table(conn, table).await? {
            let other = TableName {
                schema: table.schema.clone(),
                name,
            };
            return Err(WriteError::Unfit(format!(
                "{table} does not exist, but {other} does: write table = '{other}', or choose another name"
            )));
        }

        let definition = sql::definition(
            table,
            self.place.forward.mode,
            sql::has_schema(conn, table).await?,
            &exposure::public_roles(conn).await?,
        );
        match run(conn, definition.clone()).await {
            Err(error)
                if ErrorClass::from_error(&error).is_some_and(|class| !class.is_outage()) =>
            {
                Err(WriteError::Unfit(format!(
                    "{table} does not exist, and can't be created ({}). As the database's owner, run: {definition} {}",
                    text(&error),
                    sql::grant(table, &self.place.target.user)
                )))
            }
            created => Ok(created?),
        }
    }
}

/// Returns the SQL that begins a transaction and sets its timeouts.
///
/// `set local` also works behind a connection pooler. The idle timeout releases the locks of a gateway that disappears
/// before its commit. A stricter isolation level would fail on a row that another gateway has just written.
fn beginning(deadline: Instant) -> String {
    let limit = left(deadline)
        .mul_f64(TIMEOUT_FRACTION)
        .as_millis()
        .clamp(1, i32::MAX.unsigned_abs().into());
    format!(
        "begin isolation level read committed; set local statement_timeout = {limit}; \
         set local idle_in_transaction_session_timeout = {limit}"
    )
}

/// Runs statements that hold nothing of an event.
async fn run(conn: &mut PgConnection, statements: String) -> sqlx::Result<()> {
    conn.execute(sqlx::raw_sql(AssertSqlSafe(statements)))
        .await
        .map(drop)
}
