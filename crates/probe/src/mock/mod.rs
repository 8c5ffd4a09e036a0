//! A mock API that implements `Idempotency-Key` in memory, for clients whose service does not exist yet.

mod lose;
mod memory;
mod respond;
mod routes;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hookgate_base::locked;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

pub use memory::Call;
use memory::Memory;
pub use routes::Routes;

/// A running mock server. Dropping it stops the server.
#[derive(Debug)]
pub struct Mock {
    address: SocketAddr,
    shared: Arc<Shared>,
    server: JoinHandle<()>,
}

/// The state that all requests to the mock share.
struct Shared {
    routes: Routes,
    memory: Memory,
    watch: Box<dyn Fn(&Call) + Send + Sync>,
    /// How many calls pass before one is held, and who waits for that one.
    trap: Mutex<Option<(usize, oneshot::Sender<Held>)>>,
    /// How many calls pass before one fails without an effect.
    failure: Mutex<Option<usize>>,
}

/// Keeps a call's answer back until it is dropped.
pub(crate) type Held = oneshot::Sender<()>;

impl Shared {
    fn should_fail(&self) -> bool {
        let mut left = locked(&self.failure);
        let is_now = *left == Some(0);
        *left = left.and_then(|left| left.checked_sub(1));
        is_now
    }

    async fn wait_if_held(&self) {
        let (held, released) = oneshot::channel();
        {
            let mut trap = locked(&self.trap);
            match trap.take() {
                Some((0, waiting)) => drop(waiting.send(held)),
                other => return *trap = other.map(|(left, waiting)| (left - 1, waiting)),
            }
        }
        let _dropped = released.await;
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}

impl Mock {
    /// Listens at `address` and serves `routes`. `watch` is called for each request when its answer is ready.
    ///
    /// # Errors
    ///
    /// When the address can't be used.
    pub async fn start(
        routes: Routes,
        address: SocketAddr,
        watch: impl Fn(&Call) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            memory: Memory::new(&routes),
            routes,
            watch: Box::new(watch),
            trap: Mutex::default(),
            failure: Mutex::default(),
        });
        let server = tokio::spawn(serve(listener, Arc::clone(&shared)));
        Ok(Self {
            address,
            shared,
            server,
        })
    }

    /// The base URL of the mock.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Holds the answer of the call that follows the next `passing` ones.
    pub(crate) fn hold(&self, passing: usize) -> oneshot::Receiver<Held> {
        let (waiting, held) = oneshot::channel();
        *locked(&self.shared.trap) = Some((passing, waiting));
        held
    }

    /// Answers 503 to the call that follows the next `passing` ones.
    pub(crate) fn fail(&self, passing: usize) {
        *locked(&self.shared.failure) = Some(passing);
    }

    /// All requests so far, in the order in which their answers were ready.
    pub fn calls(&self) -> Vec<Call> {
        self.shared.memory.calls()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Ok((stream, _)) = accepted else {
            // Errors such as "too many open files" go away when a connection closes, so wait and retry.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let shared = Arc::clone(&shared);
        connections.spawn(async move {
            let service = service_fn(move |request| respond::respond(Arc::clone(&shared), request));
            // To drop a response, `answer` returns an error, which makes hyper close the connection.
            let _ = http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}
