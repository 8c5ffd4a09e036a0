//! Connects to the first suitable server among a connection string's hosts and their addresses.
//! <https://www.postgresql.org/docs/current/libpq-connect.html#LIBPQ-MULTIPLE-HOSTS>
//!
//! libpq waits for each host to time out before it tries the next. A webhook must be stored within two seconds, so one
//! unreachable host would fail every request. Here the next host is tried in parallel after a short delay, and later
//! connections start with the host that responded.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use hookgate_base::with_causes;
use hookgate_config::protection::SslMode;
use hookgate_config::target::{Host, Target};
use rand::seq::SliceRandom;
use sqlx::error::BoxDynError;

use super::failure::Failure;
use super::login::{self, Session};
use super::transport::{self, Address, Encryption};

/// How long a host or address is tried alone.
const HEAD_START: Duration = Duration::from_secs(1);

/// Finds the addresses at which a host name or IP address may be reached, with this port. The error says why none may.
pub type Addresses = Box<
    dyn Fn(String, u16) -> BoxFuture<'static, Result<Vec<SocketAddr>, BoxDynError>> + Send + Sync,
>;

pub(super) struct Search {
    target: Arc<Target>,
    /// Set for the database of a forward. hookgate's own may be anywhere.
    allowed: Option<Addresses>,
    /// The host with which the next search begins.
    first: AtomicUsize,
}

impl Search {
    pub(super) fn new(target: Arc<Target>, allowed: Option<Addresses>) -> Self {
        Self {
            target,
            allowed,
            first: AtomicUsize::new(0),
        }
    }

    /// Opens a session with these parameters of the startup message.
    pub(super) async fn session(&self, startup: &[(String, String)]) -> Result<Session, Failure> {
        let startup = &self.without_variables(startup);
        let hosts = &self.target.hosts;
        let mut order: Vec<usize> = (0..hosts.len()).collect();
        order.rotate_left(self.first.load(Ordering::Relaxed));
        let (index, session) = first_success(self.shuffled(order), |index| async move {
            // If the caller gives up, the next search goes on where this one was.
            self.first.store(index, Ordering::Relaxed);
            let host = &hosts[index];
            Ok((
                index,
                self.at_host(host, startup)
                    .await
                    .map_err(|failure| failure.at(host))?,
            ))
        })
        .await?;
        self.first.store(index, Ordering::Relaxed);
        Ok(session)
    }

    /// sqlx adds the variable PGOPTIONS to every session. It is meant for hookgate's own database alone.
    fn without_variables(&self, startup: &[(String, String)]) -> Vec<(String, String)> {
        let mut startup = startup.to_vec();
        if self.allowed.is_some() {
            startup.retain(|(name, _)| name != "options");
            startup.extend(
                self.target
                    .options
                    .clone()
                    .map(|options| ("options".to_owned(), options)),
            );
        }
        startup
    }

    fn shuffled<T>(&self, mut items: Vec<T>) -> Vec<T> {
        if self.target.is_shuffled {
            items.shuffle(&mut rand::rng());
        }
        items
    }

    async fn at_host(&self, host: &Host, startup: &[(String, String)]) -> Result<Session, Failure> {
        let addresses = match (host.socket(), host.address, &self.allowed) {
            (Some(path), ..) => vec![Address::Unix(path)],
            (None, _, Some(allowed)) => self.in_time(look_up_allowed(host, allowed)).await?,
            (None, Some(ip), None) => vec![Address::Tcp(SocketAddr::new(ip, host.port))],
            (None, None, None) => self.in_time(look_up(host)).await?,
        };
        first_success(self.shuffled(addresses), |address| {
            self.in_time(self.at_address(host, address, startup))
        })
        .await
    }

    async fn in_time<T>(
        &self,
        step: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let limit = self.target.connect_timeout;
        let late =
            |_| Failure::transient(format!("no answer within {limit:?} (`connect_timeout`)"));
        tokio::time::timeout(limit, step).await.map_err(late)?
    }

    /// With `sslmode=allow` and `prefer`, a refusal is followed by a try of the other kind, on a new connection.
    async fn at_address(
        &self,
        host: &Host,
        address: Address,
        startup: &[(String, String)],
    ) -> Result<Session, Failure> {
        let tries: &[Encryption] = match (&address, self.target.protection.mode) {
            (Address::Unix(_), _) | (_, SslMode::Disable) => &[Encryption::None],
            (_, SslMode::Allow) => &[Encryption::None, Encryption::Required],
            (_, SslMode::Prefer) => &[Encryption::IfOffered, Encryption::None],
            _ => &[Encryption::Required],
        };
        let mut failures = Vec::new();
        for encryption in tries {
            let stream = transport::connect(&self.target, &address, self.allowed.is_some()).await?;
            let (failure, was_plain) =
                match transport::secure(&self.target, host, stream, *encryption).await {
                    Ok(channel) => {
                        let is_plain = channel.tls.is_none();
                        match login::log_in(&self.target, host, channel, startup).await {
                            Ok(session) => return Ok(session),
                            // Only `pg_hba.conf` (28000) tells the two kinds apart. After any other refusal, a second try
                            // would send the password without TLS for nothing.
                            Err(failure)
                                if failure.code != "28000"
                                    && *encryption == Encryption::IfOffered =>
                            {
                                return Err(failure);
                            }
                            Err(failure) => (failure, is_plain),
                        }
                    }
                    Err(failure) => (failure, false),
                };
            let is_last =
                failure.is_retriable() || (was_plain && *encryption == Encryption::IfOffered);
            failures.push(failure);
            if is_last {
                break;
            }
        }
        Err(Failure::combine(&failures))
    }
}

async fn look_up(host: &Host) -> Result<Vec<Address>, Failure> {
    Ok(tokio::net::lookup_host((host.name.as_str(), host.port))
        .await?
        .map(Address::Tcp)
        .collect())
}

async fn look_up_allowed(host: &Host, allowed: &Addresses) -> Result<Vec<Address>, Failure> {
    let name = host
        .address
        .map_or_else(|| host.name.clone(), |ip| ip.to_string());
    Ok(allowed(name, host.port)
        .await
        .map_err(|error| Failure::network(with_causes(&*error)))?
        .into_iter()
        .map(Address::Tcp)
        .collect())
}

/// Tries the candidates in their order. The next one begins when one has failed, or after [`HEAD_START`].
async fn first_success<C, T, F>(candidates: Vec<C>, attempt: impl Fn(C) -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut waiting = candidates.into_iter();
    let (mut running, mut failures) = (FuturesUnordered::new(), Vec::new());
    loop {
        if let Some(candidate) = waiting.next() {
            running.push(attempt(candidate));
        }
        tokio::select! {
            ended = running.next() => match ended {
                Some(Ok(found)) => return Ok(found),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(Failure::combine(&failures)),
            },
            () = tokio::time::sleep(HEAD_START), if waiting.len() > 0 => {}
        }
    }
}
