//! Finds the brokers of a cluster, and the leaders of its partitions.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hookgate_base::locked;
use hookgate_config::ForwardSettings;
use hookgate_config::kinds::kafka::PORT;
use hookgate_net::Dialer;
use rand::seq::SliceRandom as _;
use tokio::time::{Instant, timeout};

use super::broker::Broker;
use super::connection::RequestError;
use super::protocol::{Address, Metadata, Topic};
use crate::http::Credentials;

/// How long a broker may take to answer before the next one is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(250);

pub(super) struct Cluster {
    pub(super) forward: Arc<ForwardSettings>,
    credentials: Arc<Credentials>,
    warning: Once,
    dialer: Arc<Dialer>,
    /// The brokers in `to`.
    configured: Vec<Address>,
    known: Mutex<ClusterCache>,
    /// Lets one send ask at a time, so that those that wait can use its result. Holds the last failure.
    asking: tokio::sync::Mutex<Option<(Instant, String)>>,
}

#[derive(Default)]
struct ClusterCache {
    /// Each topic, with the time when a broker described it.
    topics: HashMap<String, (Instant, Arc<Topic>)>,
    /// The broker that last answered, and those that it advertised. The first is asked first.
    advertised: Vec<Address>,
    brokers: BTreeMap<Address, Arc<Broker>>,
}

impl Cluster {
    pub(super) fn new(
        forward: &Arc<ForwardSettings>,
        dialer: &Arc<Dialer>,
        credentials: Credentials,
    ) -> Self {
        let configured = forward.servers().iter().map(|url| Address {
            host: url
                .host_str()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .to_owned(),
            port: url.port().unwrap_or(PORT),
        });
        Self {
            configured: configured.collect(),
            forward: Arc::clone(forward),
            dialer: Arc::clone(dialer),
            credentials: Arc::new(credentials),
            warning: Once::new(),
            known: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn is_configured(&self, address: &Address) -> bool {
        self.configured.contains(address)
    }

    pub(super) fn broker(&self, address: &Address) -> Arc<Broker> {
        let mut known = locked(&self.known);
        let new = || {
            Arc::new(Broker::new(
                address.clone(),
                &self.forward,
                &self.dialer,
                &self.credentials,
            ))
        };
        Arc::clone(known.brokers.entry(address.clone()).or_insert_with(new))
    }

    /// Describes a topic, from memory if possible. The error says why no broker answered.
    pub(super) async fn topic(&self, name: &str) -> Result<Arc<Topic>, String> {
        let began = Instant::now();
        if let Some(topic) = self.remembered(name, began) {
            return Ok(topic);
        }
        let mut failure = self.asking.lock().await;
        if let Some(topic) = self.remembered(name, began) {
            return Ok(topic);
        }
        if let Some((_, why)) = failure.as_ref().filter(|(failed, _)| *failed > began) {
            return Err(why.clone());
        }

        match self.call_any(name).await {
            Ok((answered, topic)) => Ok(self.remember(name, answered, topic)),
            Err(why) => Err(failure.insert((Instant::now(), why)).1.clone()),
        }
    }

    /// Describes a topic as it is now.
    pub(super) async fn refresh_topic(&self, name: &str) -> Result<Arc<Topic>, String> {
        self.remembered(name, Instant::now())
            .inspect(|outdated| self.forget(name, outdated));
        self.topic(name).await
    }

    pub(super) fn warn_of_repeats(&self, error: &str) {
        self.warning.call_once(|| {
            tracing::warn!(
                handler = self.forward.name.as_str(),
                error,
                "forward.not_deduplicated: Kafka allows no idempotent producer, so a lost confirmation stores an event \
                 twice; allow IdempotentWrite on the cluster, or kafka-cluster:WriteDataIdempotently"
            );
        });
    }

    /// Forgets a description that has proved outdated, unless a newer one has replaced it. The broker that gave it may
    /// be cut off from the others, so any broker is asked next.
    pub(super) fn forget(&self, name: &str, outdated: &Arc<Topic>) {
        let mut known = locked(&self.known);
        if known
            .topics
            .get(name)
            .is_some_and(|(_, topic)| Arc::ptr_eq(topic, outdated))
        {
            known.topics.remove(name);
            known.advertised.shuffle(&mut rand::rng());
        }
    }

    /// A description is renewed as often as names are looked up again, so that new partitions get their keys. An error
    /// serves only those that were already waiting for it.
    fn remembered(&self, name: &str, began: Instant) -> Option<Arc<Topic>> {
        let known = locked(&self.known);
        let (at, topic) = known.topics.get(name)?;
        let is_good =
            *at > began || (topic.error.is_none() && at.elapsed() < self.dialer.resolver.recheck());
        is_good.then(|| Arc::clone(topic))
    }

    fn remember(&self, name: &str, answered: Address, topic: Topic) -> Arc<Topic> {
        let topic = Arc::new(topic);
        let ClusterCache {
            topics,
            advertised,
            brokers,
        } = &mut *locked(&self.known);
        topics.retain(|_, (at, _)| at.elapsed() < self.dialer.resolver.recheck());
        topics.insert(name.to_owned(), (Instant::now(), Arc::clone(&topic)));
        *advertised = [&[answered][..], &topic.brokers[..]].concat();
        brokers.retain(|address, _| advertised.contains(address));
        topic
    }

    /// Asks one broker after the other, without waiting long for any, and takes the first answer.
    async fn call_any(&self, name: &str) -> Result<(Address, Topic), String> {
        let mut untried = self.candidates().into_iter();
        let mut asked = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            asked.extend(untried.next().map(|address| self.call(address, name)));
            match timeout(HEDGE_DELAY, asked.next()).await {
                Ok(Some(Ok(answer))) => return Ok(answer),
                Ok(Some(Err(why))) => failures.push(why),
                Ok(None) => {
                    return Err(failures.into_iter().take(3).collect::<Vec<_>>().join("; "));
                }
                Err(_) => {}
            }
        }
    }

    /// The brokers in `to` come early, because the advertised ones may all be gone.
    fn candidates(&self) -> Vec<Address> {
        let known = locked(&self.known);
        let mut candidates = Vec::new();
        for address in known
            .advertised
            .iter()
            .take(1)
            .chain(&self.configured)
            .chain(&known.advertised)
        {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }

    async fn call(&self, address: Address, name: &str) -> Result<(Address, Topic), String> {
        let why = match self
            .broker(&address)
            .call_if_supported(&Metadata(name))
            .await
        {
            Ok(Some(topic)) => return Ok((address, topic)),
            Ok(None) => "it does not describe topics: use a broker's port, and not a controller's"
                .to_owned(),
            // This is how a broker treats a client that has not logged in.
            Err(RequestError::Unanswered(why)) if self.forward.sasl.is_none() => {
                format!("{why}: if it needs a login, set `sasl` and `auth`")
            }
            Err(lost) => lost.why(),
        };
        Err(format!("broker {address}: {why}"))
    }
}
