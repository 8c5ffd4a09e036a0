//! A Postgres session that serves one client after another, and keeps their prepared statements.
//!
//! Each client has its own names for statements. As in PgBouncer, these are translated to the session's names, so a
//! statement is parsed only for the first client that prepares it. Postgres executes every statement, and the client
//! gets its responses unchanged. <https://www.pgbouncer.org/config.html#max_prepared_statements>

use std::collections::{BTreeMap, VecDeque};
use std::ffi::CStr;
use std::io::{self, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use super::message::{self, split_string};

/// Does the same as `discard all`, except that it keeps prepared statements and their plans.
/// <https://www.postgresql.org/docs/current/sql-discard.html>
const RESET: &[u8] =
    b"rollback; close all; reset session authorization; reset all; unlisten *; discard temp; \
                       discard sequences; select pg_advisory_unlock_all()\0";

/// The body of a `Parse` message without name, SQL and parameters.
const EMPTY_PARSE: &[u8] = b"\0\0\0\0";
const UNNAMED: &[u8] = b"\0";
/// Longer statements are hookgate's own. They may contain the name of a test's table as an ordinary word.
const MAX_TEST_STATEMENT: usize = 600;

/// A statement's name, with the zero that ends it.
type Name = Vec<u8>;
/// A statement's SQL and parameter types.
type Definition = Vec<u8>;

#[derive(Debug)]
pub(super) struct Session {
    server: UnixStream,
    /// The server's response to the startup message.
    welcome: Vec<u8>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    prepared: BTreeMap<Definition, Name>,
    last_number: usize,
    /// Translates the current client's names to the session's.
    names: BTreeMap<Name, Name>,
    /// The responses that the server has yet to send, in order.
    expected: VecDeque<Expected>,
}

#[derive(Debug, PartialEq)]
enum Expected {
    ParseComplete(Option<(Definition, Name)>),
    Ready,
    ReadyAfterReset,
}

impl Session {
    /// Opens a session with a client's startup message. If the server rejects it, the client gets the error.
    pub(super) fn open(socket: &Path, startup: &[u8], mut client: &UnixStream) -> io::Result<Self> {
        let mut server = UnixStream::connect(socket)?;
        let mut request = Vec::new();
        message::write_body(&mut request, startup);
        server.write_all(&request)?;

        let mut responses = BufReader::new(&server);
        let mut welcome = Vec::new();
        loop {
            let (kind, body) = message::read(&mut responses)?;
            message::write(&mut welcome, kind, &body);
            match kind {
                message::READY => {
                    return Ok(Self {
                        server,
                        welcome,
                        state: Mutex::default(),
                    });
                }
                message::ERROR => {
                    client.write_all(&welcome)?;
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                _ => {}
            }
        }
    }

    pub(super) fn prepared_statements(&self) -> usize {
        self.state().prepared.len()
    }

    /// Forgets the statements that mention one of these dropped tables. Another test may create it with other columns.
    pub(super) fn forget_statements_on(&self, tables: &[String]) {
        self.state().prepared.retain(|definition, _| {
            let sql = CStr::from_bytes_until_nul(definition)
                .unwrap_or_default()
                .to_str()
                .unwrap_or_default();
            sql.len() > MAX_TEST_STATEMENT || !tables.iter().any(|table| sql.contains(table))
        });
    }

    /// Whether this idle session is still open. The server writes to an idle session only to terminate it.
    pub(super) fn is_open(&self) -> bool {
        let read = self
            .server
            .set_nonblocking(true)
            .and_then(|()| (&self.server).read(&mut [0]));
        read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            && self.server.set_nonblocking(false).is_ok()
    }

    /// Serves a client until it disconnects, and resets the session. After an error, the session can't be used again.
    pub(super) fn serve(&self, mut client: &UnixStream) -> io::Result<()> {
        self.state().names.clear();
        if client.write_all(&self.welcome).is_err() {
            return Ok(());
        }

        std::thread::scope(|scope| {
            scope.spawn(|| {
                if self.forward_requests(client).is_err() {
                    let _ = self.server.shutdown(Shutdown::Write);
                }
            });

            let result = self.forward_responses(client);
            let _ = client.shutdown(Shutdown::Both);
            result
        })
    }

    fn forward_requests(&self, client: &UnixStream) -> io::Result<()> {
        let mut requests = BufReader::new(client);
        let mut output = Vec::new();
        let mut last_kind = message::SYNC;

        while let Ok((kind, body)) = message::read(&mut requests)
            && kind != message::TERMINATE
        {
            message::write(&mut output, kind, &self.state().translate(kind, body));
            last_kind = kind;

            if !message::is_buffered(&requests) {
                (&self.server).write_all(&output)?;
                output.clear();
            }
        }

        if !matches!(last_kind, message::SYNC | message::QUERY) {
            return Err(io::Error::other(
                "the client disconnected in the middle of a request",
            ));
        }
        self.state().expected.push_back(Expected::ReadyAfterReset);
        message::write(&mut output, message::QUERY, RESET);
        (&self.server).write_all(&output)
    }

    fn forward_responses(&self, mut client: &UnixStream) -> io::Result<()> {
        let mut responses = BufReader::new(&self.server);
        let mut output = Vec::new();

        loop {
            let (kind, body) = message::read(&mut responses)?;

            let mut state = self.state();
            if state.expected.front() == Some(&Expected::ReadyAfterReset) {
                match kind {
                    message::ERROR => {
                        return Err(io::Error::other("the session could not be reset"));
                    }
                    message::READY => {
                        state.expected.clear();
                        return Ok(());
                    }
                    _ => continue,
                }
            }
            state.observe(kind, &body);
            drop(state);

            message::write(&mut output, kind, &body);
            if !message::is_buffered(&responses) {
                // If the client has gone, the remaining responses must still be read.
                let _ = client.write_all(&output);
                output.clear();
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panicked")
    }
}

impl State {
    /// Returns the body that the server gets in place of the client's.
    fn translate(&mut self, kind: u8, body: Vec<u8>) -> Vec<u8> {
        match (kind, body.as_slice()) {
            (message::PARSE, _) => self.translate_parse(body),
            (message::BIND, _) => {
                let (portal, rest) = split_string(&body);
                let (name, parameters) = split_string(rest);
                [portal, self.session_name(name), parameters].concat()
            }
            (message::DESCRIBE, [b'S', name @ ..]) => [b"S", self.session_name(name)].concat(),
            (message::CLOSE, [b'S', name @ ..]) => {
                // The statement stays prepared. Closing a name that the server doesn't know is not an error.
                self.names.remove(name);
                body
            }
            // A starting gateway verifies the setting that `with_cached_plans` has changed.
            (message::QUERY, b"show plan_cache_mode\0") => {
                self.expected.push_back(Expected::Ready);
                b"select 'force_custom_plan'\0".to_vec()
            }
            (message::SYNC | message::QUERY, _) => {
                self.expected.push_back(Expected::Ready);
                body
            }
            _ => body,
        }
    }

    fn translate_parse(&mut self, body: Vec<u8>) -> Vec<u8> {
        let (client_name, definition) = split_string(&body);
        if client_name == UNNAMED {
            self.expected.push_back(Expected::ParseComplete(None));
            return body;
        }

        if let Some(name) = self.prepared.get(definition) {
            // The client waits for a `ParseComplete`, so the server still has to parse something.
            self.names.insert(client_name.to_vec(), name.clone());
            self.expected.push_back(Expected::ParseComplete(None));
            return EMPTY_PARSE.to_vec();
        }

        self.last_number += 1;
        let name = format!("shared_{}\0", self.last_number).into_bytes();
        self.names.insert(client_name.to_vec(), name.clone());
        self.expected.push_back(Expected::ParseComplete(Some((
            definition.to_vec(),
            name.clone(),
        ))));
        [name.as_slice(), definition].concat()
    }

    fn session_name<'a>(&'a self, client_name: &'a [u8]) -> &'a [u8] {
        self.names
            .get(client_name)
            .map_or(client_name, Vec::as_slice)
    }

    /// Learns from a response which statements the server has.
    fn observe(&mut self, kind: u8, body: &[u8]) {
        match kind {
            message::PARSE_COMPLETE => {
                if let Some(Expected::ParseComplete(statement)) = self.expected.pop_front() {
                    self.prepared.extend(statement);
                }
            }
            // After an error, the server has skipped the rest of the request.
            message::READY => {
                while let Some(Expected::ParseComplete(_)) = self.expected.pop_front() {}
            }
            message::COMMAND_COMPLETE
                if body == b"DEALLOCATE ALL\0" || body == b"DISCARD ALL\0" =>
            {
                self.prepared.clear();
            }
            _ => {}
        }
    }
}
