//! Serves each `[proxy.NAME]` on its listener.

use std::sync::{Arc, Weak};

use hookgate_config::Name;
use hookgate_proxy as proxy;
use hookgate_proxy::keys::ProxyKeys;
use hookgate_receive::Ingest;
use hookgate_receive::limits::body::BodyLimits;
use hookgate_receive::serve::{self, Certificates};
use tokio::net::TcpListener;
use tokio_util::task::TaskTracker;

use super::parts::ProcessState;
use super::running::Running;
use crate::Error;

pub(super) use hookgate_proxy::{Proxy, configured};

pub(super) fn start(
    process: &Arc<ProcessState>,
    running: &mut Running,
    listeners: Vec<(Name, TcpListener)>,
    ingest: &Weak<Ingest>,
) -> Result<(), Error> {
    if listeners.is_empty() {
        return Ok(());
    }
    let server = &process.config.server;
    let shared = Arc::new(proxy::Shared {
        keys: ProxyKeys::start(
            &process.pools,
            Arc::clone(&process.data_keys),
            process.startup.clone(),
        ),
        limits: BodyLimits::new(
            server.bytes_in_flight,
            server.body_timeout,
            server.stall_timeout,
        ),
        keyed: TaskTracker::new(),
        stop: running.stop_proxies.clone(),
        active_guards: Arc::clone(&process.own.other_guards),
        ingest: ingest.clone(),
        listeners: tokio::sync::Semaphore::new(proxy::MAX_LATE_RESPONSES),
    });
    for (name, listener) in listeners {
        let Some((settings, current)) = process
            .config
            .proxies
            .get(&name)
            .zip(process.proxies.get(&name))
        else {
            continue;
        };
        let tls = server.tls.as_ref().filter(|_| settings.listen_tls);
        let certificates = tls.map(Certificates::open).transpose()?.map(Arc::new);
        if let Some(certificates) = &certificates {
            running
                .tasks
                .spawn("tls_reload", certificates, Certificates::keep);
        }
        let address = listener.local_addr().unwrap_or(settings.listen);
        tracing::info!(proxy = name.as_str(), %address, "proxy.listening");
        let router = proxy::router(Arc::clone(current), Arc::clone(&shared));
        #[cfg(feature = "mcp")]
        let router = hookgate_proxy::mcp::beside_proxy(
            name.as_str(),
            router,
            Arc::clone(&process.tools),
            shared.limits.clone(),
            ingest.clone(),
        );
        let server = server.clone();
        let shared = Arc::clone(&shared);
        let serving = process.startup.serving(async move {
            let grace_over = async {
                shared.stop.cancelled().await;
                tokio::time::sleep(server.shutdown_grace).await;
            };
            let done = async {
                serve::serve(listener, router, &server, certificates, shared.stop.clone()).await;
                // Requests whose callers have left have no connection to wait for.
                shared.keyed.close();
                shared.keyed.wait().await;
            };
            tokio::select! {
                biased;
                () = done => {}
                () = grace_over => tracing::warn!("proxy.grace_over: requests that are still running will be uncertain"),
            }
        });
        let task = running.spawn_role(serving);
        running.proxies.push((name, address, task));
    }
    Ok(())
}
