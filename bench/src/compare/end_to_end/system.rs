//! The systems that the `end-to-end` benchmark compares, and how each is started.

use std::net::SocketAddr;

use tokio::process::Command;

use super::stream::CONNECTIONS;
use crate::compare::hookgate::{Handlers, UNFINISHED};
use crate::compare::testbed::Testbed;
use crate::compare::{drains, many, qhook, queues};
use crate::load::HOOKGATE;
use crate::runner::Runner;
use crate::tally::{EVENT, KEY};
use crate::{BoxError, floor};

const DATABASE: &str = "leg";
/// The number of tenants or endpoints.
pub(super) const CUSTOMERS: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum System {
    /// Hookgate with `order = "none"`.
    Hookgate,
    /// Hookgate with default settings and 20,000 objects, so that an event finds its lane idle.
    Objects,
    /// Hookgate with default settings and 200 objects.
    BusyObjects,
    /// Hookgate with tenants that share one URL.
    Tenants,
    /// Hookgate with an endpoint for each customer.
    Endpoints,
    /// Hookgate with `order = "latest"` and 20,000 ordering keys, so that an event is rarely superseded.
    Latest,
    Express,
    /// Express with group commit.
    Grouped,
    /// A receiver in Go with group commit, and River.
    River,
    Qhook,
    /// The minimal receiver in [`floor`].
    Floor,
}

impl System {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Hookgate => "hookgate",
            Self::Objects => "objects-20k",
            Self::BusyObjects => "objects-200",
            Self::Tenants => "tenants",
            Self::Endpoints => "endpoints",
            Self::Latest => "latest",
            Self::River => "river",
            Self::Express => "express",
            Self::Grouped => "grouped",
            Self::Qhook => "qhook",
            Self::Floor => "floor",
        }
    }

    /// Whether this is another program than hookgate.
    pub(super) fn is_peer(self) -> bool {
        self == Self::Floor || self.needs_installing()
    }

    pub(super) fn needs_installing(self) -> bool {
        matches!(
            self,
            Self::Express | Self::Grouped | Self::River | Self::Qhook
        )
    }

    pub(super) fn database(self) -> &'static str {
        if self == Self::Endpoints {
            many::DATABASE
        } else {
            DATABASE
        }
    }

    /// The query that counts unfinished jobs.
    pub(super) fn count_unfinished(self) -> &'static str {
        match self {
            Self::River => queues::RIVER.unfinished,
            Self::Express | Self::Grouped => queues::GRAPHILE.unfinished,
            Self::Qhook => qhook::UNFINISHED,
            Self::Floor => floor::UNFINISHED,
            _ => UNFINISHED,
        }
    }

    /// Starts the system on a new database. It forwards to the address `to`. Returns its process, and the address and
    /// paths that receive webhooks.
    pub(super) async fn start(
        self,
        testbed: &Testbed<'_>,
        to: &str,
    ) -> Result<(Runner, SocketAddr, Vec<String>), BoxError> {
        let (runner, address) = match self {
            Self::Endpoints => return many::start_with_endpoints(testbed, CUSTOMERS, to).await,
            Self::Hookgate | Self::Objects | Self::BusyObjects | Self::Tenants | Self::Latest => {
                self.start_with_one_source(testbed, to).await?
            }
            Self::Express | Self::Grouped => {
                queues::start_receiver("express.mjs", testbed, DATABASE, to, self == Self::Grouped)
                    .await?
            }
            Self::River => queues::start_receiver("river", testbed, DATABASE, to, true).await?,
            Self::Qhook => qhook::start_forwarding(testbed, DATABASE, to, CONNECTIONS).await?,
            Self::Floor => start_floor(testbed, to).await?,
        };

        let path = if self == Self::Qhook {
            qhook::PATH
        } else {
            HOOKGATE
        };
        Ok((runner, address, vec![path.to_owned()]))
    }

    async fn start_with_one_source(
        self,
        testbed: &Testbed<'_>,
        to: &str,
    ) -> Result<(Runner, SocketAddr), BoxError> {
        let mut gateway = drains::plain_forward(testbed, 0);
        match self {
            Self::Objects | Self::BusyObjects => gateway.handlers = Handlers::WithDefaultOrder,
            Self::Latest => {
                gateway.handlers = Handlers::Elsewhere(format!(
                    "to = 'http://{to}/0'\nsign = 'none'\norder = 'latest'\n\
                     ordering_key = ['header:{KEY}']\nversion = ['header:{EVENT}']"
                ));
            }
            Self::Tenants => gateway.handlers = Handlers::WithTenants,
            _ => {}
        }

        gateway.declare(testbed, DATABASE).await?;
        let (runner, listening) = gateway
            .start_gateway(testbed, DATABASE, r#"["ingest", "worker"]"#, Some(to))
            .await?;
        let address = listening
            .ingest
            .ok_or("the gateway has no ingest listener")?;
        Ok((runner, address))
    }
}

async fn start_floor(testbed: &Testbed<'_>, to: &str) -> Result<(Runner, SocketAddr), BoxError> {
    testbed.create(DATABASE).await?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["floor", "--to", to, "--places", &testbed.places.to_string()]);
    testbed
        .postgres
        .set_connection_env(command.env("PGDATABASE", DATABASE));

    let mut runner = Runner::start(command, testbed.folder())?;
    let address = runner.line().await?.parse()?;
    Ok((runner, address))
}
