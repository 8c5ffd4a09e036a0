//! A Postgres proxy that simulates network failures by dropping a commit or its response.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::postgres::TestDatabase;

/// Bytes of the message that commits a handler's transaction and resets its session.
pub const COMMIT: &[u8] = b"commit; reset";
/// Bytes in the parameters of `finish.sql`, which stores the success of a job outside lanes: the array element `ok`,
/// after its length.
pub const DONE_UNORDERED: &[u8] = b"\0\0\0\x02ok";
/// Bytes in the JSON parameter of `job_updates.sql`, which stores all other results.
pub const DONE: &[u8] = b"\"outcome\":\"ok\"";
pub const FAILED: &[u8] = b"\"outcome\":\"failed\"";

/// The proxy drops the next message that contains the given bytes, or the response to that message.
#[derive(Debug, Clone, Copy)]
enum Loses {
    Message(&'static [u8]),
    AnswerTo(&'static [u8]),
}

impl Loses {
    fn sign(self) -> &'static [u8] {
        match self {
            Self::Message(sign) | Self::AnswerTo(sign) => sign,
        }
    }
}

/// A proxy to a test's database. Ends with the test.
#[derive(Debug)]
pub struct LossyProxy {
    next: Arc<Mutex<Option<Loses>>>,
}

impl LossyProxy {
    /// Starts a proxy. Returns the proxy, and a handle that connects to the database through it.
    pub async fn to(database: &TestDatabase) -> (Self, TestDatabase) {
        let next = Arc::new(Mutex::new(None));
        let losing = Arc::clone(&next);
        (
            Self { next },
            database.proxied(move |client, server| carry(client, server, Arc::clone(&losing))),
        )
    }

    /// Forwards the next message that contains the bytes `sign`, then drops the response and closes the connection.
    pub fn drop_response_to(&self, sign: &'static [u8]) {
        *self.next.lock().unwrap() = Some(Loses::AnswerTo(sign));
    }

    /// Drops the next message that contains the bytes `sign`, and closes the connection.
    pub fn drop_message(&self, sign: &'static [u8]) {
        *self.next.lock().unwrap() = Some(Loses::Message(sign));
    }

    /// Whether the proxy has already dropped the message or response that it was set to drop.
    pub fn has_dropped(&self) -> bool {
        self.next.lock().unwrap().is_none()
    }
}

async fn carry(
    mut client: TcpStream,
    server: TestDatabase,
    losing: Arc<Mutex<Option<Loses>>>,
) -> Option<()> {
    let mut server = server.dial().await.ok()?;
    let (mut asked, mut answered) = (vec![0; 64 * 1024], vec![0; 64 * 1024]);
    loop {
        tokio::select! {
            read = client.read(&mut asked) => {
                let asked = &asked[..read.ok().filter(|read| *read > 0)?];
                let has = |sign: &[u8]| asked.windows(sign.len()).any(|part| part == sign);
                let lost = losing.lock().unwrap().take_if(|loses| has(loses.sign()));
                match lost {
                    Some(Loses::Message(_)) => return None,
                    Some(Loses::AnswerTo(_)) => {
                        server.write_all(asked).await.ok()?;
                        // Wait for the response before disconnecting, to be sure that Postgres has executed the
                        // statement.
                        let _: usize = server.read(&mut answered).await.ok()?;
                        return None;
                    }
                    None => {}
                }
                server.write_all(asked).await.ok()?;
            }
            read = server.read(&mut answered) => {
                client.write_all(&answered[..read.ok().filter(|read| *read > 0)?]).await.ok()?;
            }
        }
    }
}
