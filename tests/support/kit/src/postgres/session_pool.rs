//! A Unix socket that gives each client a session that an earlier client has used, if one is idle.
//!
//! A new session has to read the catalog, and to parse and plan each statement. That costs Postgres several times as
//! much as the rest of a short test. PgBouncer can't save this work: it shares prepared statements only in transaction
//! mode, and it rejects the settings with which a gateway opens its sessions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::message;
use super::session::Session;

/// The body of the message with which a client asks for TLS.
const TLS_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();
/// How long the statements of disconnected clients get to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How many sessions with the same settings are passed on to the next test.
const MAX_IDLE: usize = 6;

#[derive(Debug)]
pub(super) struct SessionPool {
    server_socket: PathBuf,
    /// The key is the startup message, which has the user, the database and the settings.
    idle: Mutex<BTreeMap<Vec<u8>, Vec<Session>>>,
}

impl SessionPool {
    pub(super) fn new(server_socket: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            server_socket,
            idle: Mutex::default(),
        })
    }

    /// Accepts clients until [`Listener::close`] is called.
    pub(super) fn listen(self: &Arc<Self>, socket: &Path) -> Listener {
        let listener = UnixListener::bind(socket).expect("listen on a Unix socket");
        let is_open = Arc::new(());

        let (pool, while_open) = (Arc::clone(self), Arc::downgrade(&is_open));
        let accepting = std::thread::spawn(move || {
            let mut clients = Vec::new();
            for client in listener
                .incoming()
                .take_while(|_| while_open.strong_count() > 0)
            {
                let client = Arc::new(client.expect("accept a client"));
                clients.push(Arc::downgrade(&client));

                let pool = Arc::clone(&pool);
                // The client learns of an error when its connection closes.
                std::thread::spawn(move || pool.serve(&client));
            }
            clients
        });

        Listener {
            socket: socket.to_owned(),
            is_open,
            accepting,
        }
    }

    pub(super) fn idle_sessions(&self) -> usize {
        self.idle()
            .values()
            .flatten()
            .filter(|session| session.is_open())
            .count()
    }

    /// Counts the statements that the idle sessions have prepared.
    pub(super) fn prepared_statements(&self) -> usize {
        self.idle()
            .values()
            .flatten()
            .map(Session::prepared_statements)
            .sum()
    }

    /// Closes the least used sessions, if a test has opened many.
    pub(super) fn shrink(&self) {
        for sessions in self.idle().values_mut() {
            sessions.sort_by_key(|session| Reverse(session.prepared_statements()));
            sessions.truncate(MAX_IDLE);
        }
    }

    /// See [`Session::forget_statements_on`].
    pub(super) fn forget_statements_on(&self, tables: &[String]) {
        for session in self.idle().values().flatten() {
            session.forget_statements_on(tables);
        }
    }

    fn serve(&self, mut client: &UnixStream) -> io::Result<()> {
        let mut startup = message::read_body(&mut client)?;
        if startup == TLS_REQUEST {
            client.write_all(b"N")?;
            startup = message::read_body(&mut client)?;
        }

        let session = match self.take(&startup) {
            Some(session) => session,
            None => Session::open(&self.server_socket, &with_cached_plans(&startup), client)?,
        };
        session.serve(client)?;

        self.idle().entry(startup).or_default().push(session);
        Ok(())
    }

    /// Takes the idle session that has prepared the most statements.
    fn take(&self, startup: &[u8]) -> Option<Session> {
        let mut idle = self.idle();
        let sessions = idle.get_mut(startup)?;

        sessions.retain(Session::is_open);
        sessions.sort_by_key(Session::prepared_statements);
        sessions.pop()
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Vec<Session>>> {
        self.idle.lock().expect("no thread panicked")
    }
}

/// Changes a startup message so that the session keeps its query plans. The admin API has each execution planned anew,
/// which pays off only for large tables. Tests with fresh databases keep that setting.
fn with_cached_plans(startup: &[u8]) -> Vec<u8> {
    match std::str::from_utf8(startup) {
        Ok(text) => text
            .replace("force_custom_plan", "force_generic_plan")
            .into_bytes(),
        Err(_) => startup.to_vec(),
    }
}

#[derive(Debug)]
pub(super) struct Listener {
    socket: PathBuf,
    /// The accepting thread ends when this is dropped.
    is_open: Arc<()>,
    /// Returns the clients. Each is dropped when its session is idle or closed.
    accepting: JoinHandle<Vec<Weak<UnixStream>>>,
}

impl Listener {
    /// Removes the socket and disconnects its clients. Returns `false` if one of their statements is still running.
    pub(super) fn close(self) -> bool {
        drop(self.is_open);
        // This wakes the accepting thread, unless another client just did.
        let _ = UnixStream::connect(&self.socket);
        let clients = self.accepting.join().expect("no thread panicked");
        std::fs::remove_file(&self.socket).expect("remove the socket");

        for client in clients.iter().filter_map(Weak::upgrade) {
            let _ = client.shutdown(Shutdown::Both);
        }

        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while clients.iter().any(|client| client.strong_count() > 0) {
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        true
    }
}
