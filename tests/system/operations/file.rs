//! The configuration file, and the parts of it that histories change.

use std::net::SocketAddr;

use crate::bucket::Bucket;
use crate::queue::Queue;

/// How long receipts are kept. No history gets older, so a duplicate is always one.
pub(crate) const RECEIPT_DAYS: u64 = 400;

/// The key of the events that the picky script skips.
pub(crate) const SKIPPED_KEY: &str = "cus_2";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) release: u32,
    /// The name of the source [`crate::ledger::Source::Shop`].
    pub(crate) shop: &'static str,
    /// Whether the handler `app` takes only `invoice.paid`.
    pub(crate) is_narrow: bool,
    /// Whether the shop's source looks for the event type in the wrong place.
    pub(crate) is_mistyped: bool,
    /// The script of the handler `digest`: `good`, `picky` or `broken`.
    pub(crate) script: &'static str,
    /// Whether the handlers `app`, `books`, `mirror` and `digest` take many events at once.
    pub(crate) has_batches: bool,
    /// The shop's `repair.method`, or `off`, or `drill` for none under any name. `None` in histories without a provider.
    pub(crate) method: Option<&'static str>,
    /// `retention.standard` in days. `None` leaves the whole section out.
    pub(crate) retention: Option<u64>,
    /// Whether the file has no sources, handlers and buckets, which is enough for the role `operator`.
    pub(crate) is_bare: bool,
}

impl Default for File {
    fn default() -> Self {
        Self {
            release: 7,
            shop: "shop",
            is_narrow: false,
            is_mistyped: false,
            script: "good",
            has_batches: false,
            method: None,
            retention: Some(365),
            is_bare: false,
        }
    }
}

impl File {
    pub(crate) fn days(&self) -> u64 {
        self.retention.unwrap_or(30)
    }

    pub(crate) fn app_events(&self) -> &'static str {
        if self.is_narrow {
            "invoice.paid"
        } else {
            "invoice.*"
        }
    }

    /// The shop's way of repair, if it has one. Under its new name it always has, because what happens before a source
    /// first has `repair` is promised neither a repair nor its old key.
    pub(crate) fn repair(&self) -> Option<&'static str> {
        match self.method.filter(|_| !self.is_bare)? {
            "drill" => None,
            "off" => (self.shop != "shop").then_some("auto"),
            method => Some(method),
        }
    }

    fn shop_source(&self, provider: Option<SocketAddr>) -> String {
        let Some(provider) = provider else {
            return include_str!("shop.toml").to_owned();
        };
        let mut text = include_str!("shop-with-provider.toml").to_owned();
        if let Some(method) = self.repair() {
            text += &format!(
                "[source.SHOP.repair]\napi_url = 'http://{provider}'\ntoken = {{ env = 'API_KEY' }}\n\
                 method = '{method}'\nevery = '1d'\nrate = '1000/s'\n"
            );
        }
        text
    }

    fn first_line(&self) -> String {
        match self.script {
            "picky" => format!("if (event.orderingKey == '{SKIPPED_KEY}') return null"),
            "broken" => "event.body.nothing.id".to_owned(),
            _ => String::new(),
        }
    }

    pub(crate) fn text(
        &self,
        database: &str,
        destination: SocketAddr,
        provider: Option<SocketAddr>,
        bucket: Option<&Bucket>,
        queue: Option<&Queue>,
    ) -> String {
        // On a busy machine, maintenance that waits too long for a connection would try again only a minute later.
        let mut text = format!(
            "[server]\ningest = '127.0.0.1:0'\noperator = '127.0.0.1:0'\nshutdown_grace = '3m'\n\
             [database]\nurl = '{database}'\noperator_connections = 6\n[registry]\nrelease = {}\n",
            self.release
        );
        if let Some(days) = self.retention {
            text += &format!(
                "[retention]\nshort = '7d'\nstandard = '{days}d'\nlong = '365d'\nreceipts = '{RECEIPT_DAYS}d'\n"
            );
        }
        if !self.is_bare {
            text += &bucket.map_or_else(|| "[intake]\nlog = 'local'\n".to_owned(), Bucket::options);
            text += &(self.shop_source(provider) + include_str!("hookgate.toml"))
                .replace(
                    "# TYPE",
                    if self.is_mistyped {
                        "event_type = ['json:/object/account']"
                    } else {
                        ""
                    },
                )
                .replace(
                    "# BOOKS",
                    queue.map_or("to = 'DESTINATION/books'\n# BATCH", |queue| &queue.settings),
                )
                .replace("SHOP", self.shop)
                .replace(
                    "# BATCH",
                    if self.has_batches {
                        "batch = { events = 3, wait = '20ms' }"
                    } else {
                        ""
                    },
                )
                .replace("APP_EVENTS", self.app_events())
                .replace("FIRST_LINE", &self.first_line())
                .replace("DESTINATION", &format!("http://{destination}"))
                .replace("DATABASE", database);
        }
        text
    }
}
