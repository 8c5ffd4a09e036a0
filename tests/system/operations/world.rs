//! One installation with its senders, its destination and the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::{Value, json};

use crate::bucket::Bucket;
use crate::completeness;
use crate::database::{self, Database};
use crate::destination::{Call, Destination, Fate};
use crate::fault::{Checked, Rule, eventually};
use crate::file::File;
use crate::gateway::{Gateway, Process};
use crate::history::Tally;
use crate::invariants;
use crate::ledger::{Event, Ledger};
use crate::provider::Provider;
use crate::queue::Queue;
use crate::wire::events_in;

pub(crate) const ALL_ROLES: &str = "ingest,worker,operator";
pub(crate) const SPARE_SECRET: &str = "whsec_00000000000000000000000000000000";

/// What a downstream key stands for: a handler, a source's name and events.
pub(crate) type Task = (&'static str, &'static str, Vec<usize>);

/// A running `hookgate listen`.
pub(crate) struct Listener {
    pub(crate) source: &'static str,
    /// The events that were recorded before it started, or that it has posted.
    pub(crate) seen: BTreeSet<usize>,
    pub(crate) _process: Process,
}

/// Fields are dropped in order: processes first, their folder last.
pub(crate) struct World {
    pub(crate) listener: Option<Listener>,
    pub(crate) gateway: Gateway,
    pub(crate) second: Option<Gateway>,
    pub(crate) database: Database,
    /// Without one, the intake logs are local and nothing is archived.
    pub(crate) bucket: Option<Bucket>,
    pub(crate) destination: Destination,
    /// With one, `books` sends there.
    pub(crate) queue: Option<Queue>,
    /// Without one, the shop has no repair.
    pub(crate) provider: Option<Provider>,
    /// Every event that ever happened, by its number.
    pub(crate) events: Vec<Event>,
    /// The events whose webhooks were lost.
    pub(crate) lost: Vec<usize>,
    pub(crate) ledger: Ledger,
    /// The ledger and the names in the archive, as they were at the last backup.
    pub(crate) backup: Option<(Ledger, Vec<String>)>,
    /// The gateway's earlier files, the latest last.
    pub(crate) earlier_files: Vec<File>,
    /// Every downstream key that a handler has seen.
    pub(crate) tasks: BTreeMap<String, Task>,
    /// The key of each task. That of a command is forgotten when data is aged, which changes the delivery ids.
    pub(crate) keys: BTreeMap<Task, String>,
    /// Every downstream key that the proxy has sent, with the number of its request and whether that was large.
    pub(crate) proxied_keys: BTreeMap<String, (usize, bool)>,
    /// Every write to a table that was seen: the row's key, and the transaction.
    pub(crate) writes: BTreeSet<(String, String)>,
    /// A time by which everything in the ledger was recorded, in milliseconds since 1970.
    pub(crate) recorded_by: i64,
    /// When the shop's comparison was last asked for, by a start or a reload.
    pub(crate) compared_by: DateTime<Utc>,
    pub(crate) hours_passed: u64,
    pub(crate) is_sealed: bool,
    pub(crate) patience: Duration,
    pub(crate) tally: Tally,
    pub(crate) folder: tempfile::TempDir,
}

impl World {
    pub(crate) fn new(patience: Duration, has_provider: bool) -> Self {
        let folder = database::folder();
        let file = File {
            method: has_provider.then_some("fetch"),
            ..File::default()
        };
        let world = Self {
            listener: None,
            gateway: Gateway::new(folder.path().join("first"), file, ALL_ROLES),
            second: None,
            database: Database::new(folder.path()),
            bucket: None,
            destination: Destination::start(),
            queue: None,
            provider: has_provider.then(Provider::start),
            events: Vec::new(),
            lost: Vec::new(),
            ledger: Ledger::default(),
            backup: None,
            earlier_files: Vec::new(),
            tasks: BTreeMap::new(),
            keys: BTreeMap::new(),
            proxied_keys: BTreeMap::new(),
            writes: BTreeSet::new(),
            recorded_by: 0,
            compared_by: Utc::now(),
            hours_passed: 0,
            is_sealed: false,
            patience,
            tally: Tally::new(),
            folder,
        };
        world.install(&world.gateway, &world.gateway.file);
        world
    }

    /// Counts an effect, so that a run can show what it has really exercised.
    pub(crate) fn note(&mut self, effect: &'static str) {
        *self.tally.entry(effect).or_default() += 1;
    }

    pub(crate) fn install(&self, gateway: &Gateway, file: &File) {
        self.install_on(&self.database, gateway, file);
    }

    pub(crate) fn install_on(&self, database: &Database, gateway: &Gateway, file: &File) {
        let provider = self.provider.as_ref().map(|provider| provider.address);
        let text = file.text(
            &database.url(),
            self.destination.address,
            provider,
            self.bucket.as_ref(),
            self.queue.as_ref(),
        );
        let text = text.replace(
            "# SEALING",
            if self.is_sealed {
                "seal_payloads = true"
            } else {
                ""
            },
        );
        gateway.write("hookgate.toml", &text);
        gateway.write("queue-password", hookgate_test_support::SECRET);
        gateway.write("spare-secret", SPARE_SECRET);
    }

    /// Starts the first gateway. Its file comes into force unless a higher release is.
    pub(crate) fn start(&mut self) -> Checked {
        self.compared_by = Utc::now();
        self.ledger
            .first_events
            .entry(self.gateway.file.shop)
            .or_insert(self.events.len());
        if self.second.is_none() {
            self.database.outwait_repairing();
        }
        let is_ready = if self.database.is_cut() {
            self.gateway.start_buffering()?
        } else {
            self.gateway.start()?
        };
        Rule::Said.forbid(
            !is_ready,
            "the gateway does not start with a file that it ran with",
            self.gateway.last_words(),
        )?;
        if self.gateway.file.release >= self.ledger.in_force.release {
            self.ledger.adopt(&self.gateway.file);
        }
        Ok(())
    }

    /// The names of the archive's objects.
    pub(crate) fn archive(&self) -> Vec<String> {
        self.bucket
            .as_ref()
            .map(Bucket::archive)
            .unwrap_or_default()
    }

    pub(crate) fn stop_second(&mut self) -> Checked {
        self.end_second()?;
        self.await_taking_back()
    }

    /// If no running process has the file in force, waits until one has put its own there.
    fn await_taking_back(&mut self) -> Checked {
        let routing = |file: &File| {
            (
                file.release,
                file.is_narrow,
                file.shop,
                file.has_batches,
                file.is_bare,
            )
        };
        if self
            .gateways()
            .any(|gateway| routing(&gateway.file) == routing(&self.ledger.in_force))
        {
            return Ok(());
        }
        // Only a worker puts handlers in force by itself, and of two files each may take back a part.
        if self.gateway.roles != ALL_ROLES
            || self
                .second
                .as_ref()
                .is_some_and(|second| !second.file.is_bare)
        {
            return crate::actions::put_in_force(self);
        }
        eventually(self.patience, || {
            let shown = self.gateway.get("configuration");
            let is_own = |process: &&Value| process["pid"] == json!(self.gateway.pid());
            let own = shown.json["processes"]
                .as_array()
                .into_iter()
                .flatten()
                .find(is_own);
            let is_back = own.is_some_and(|own| own["differences"] == json!([]))
                && shown.json["release"] == self.gateway.file.release;
            Rule::Said.forbid(!is_back, "a file that no process has stays in force", shown)
        })?;
        self.ledger.adopt(&self.gateway.file);
        self.note("taken back");
        Ok(())
    }

    /// Whether `app` may later get an event that the file in force leaves out now.
    pub(crate) fn may_catch_up(&self) -> bool {
        self.tally.contains_key("taken back")
            || self
                .gateways()
                .any(|it| !it.file.is_narrow && !it.file.is_bare)
    }

    fn end_second(&mut self) -> Checked {
        self.second
            .take()
            .map_or(Ok(()), |mut second| second.stop())
    }

    pub(crate) fn stop_all(&mut self) -> Checked {
        self.listener = None;
        self.end_second()?;
        self.gateway.stop()?;
        if self.bucket.is_some() {
            self.database.outwait_archiving();
        }
        Ok(())
    }

    pub(crate) fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        std::iter::once(&self.gateway).chain(&self.second)
    }

    pub(crate) fn worker(&self) -> Option<&Gateway> {
        self.gateways()
            .find(|gateway| gateway.roles.contains("worker"))
    }

    /// What follows each step. A step may itself have left a file that is not in force, and has then checked what is said.
    pub(crate) fn end_step(&mut self) -> Checked {
        self.await_taking_back()?;
        self.settle()
    }

    pub(crate) fn logs(&self) -> String {
        self.gateways()
            .map(|gateway| gateway.read("log"))
            .collect::<Vec<_>>()
            .join("\nthe second process:\n")
    }

    pub(crate) fn settle(&mut self) -> Checked {
        self.await_rest()?;
        invariants::check(self)
    }

    /// Waits until nothing more happens by itself.
    pub(crate) fn await_rest(&mut self) -> Checked {
        let rested = eventually(self.patience, || self.is_at_rest());
        self.provider.iter().for_each(Provider::close);
        rested
    }

    fn is_at_rest(&mut self) -> Checked {
        let busy =
            |detail: String| Rule::Reached.broken("work that nothing stops does not end", detail);
        if let Some(spooled) = self
            .bucket
            .as_ref()
            .map(Bucket::spooled)
            .filter(|names| !names.is_empty())
        {
            return Err(busy(format!("the bucket log: {spooled:?}")));
        }
        for gateway in self
            .gateways()
            .filter(|gateway| gateway.roles.contains("ingest"))
        {
            let intake = gateway.get("intake");
            if intake.json["deliveries"] != 0 {
                return Err(busy(format!("the intake log: {intake}")));
            }
        }
        completeness::is_at_rest(self)?;
        if self
            .database
            .look("select 'gap' from hookgate.selection_gaps")
            .is_ok_and(|gaps| !gaps.is_empty())
        {
            return Err(busy(
                "the search for events that missed a handler".to_owned(),
            ));
        }
        let has_readings = self.database.look(
            "select name from hookgate.config_revisions where kind = 'extraction' and has_conflict",
        );
        if has_readings.is_ok_and(|found| !found.is_empty())
            && !self.gateways().any(|it| it.file.is_mistyped)
        {
            return Err(busy("the search for events with a wrong type".to_owned()));
        }
        if self.worker().is_none() {
            return Ok(());
        }
        let handlers = self.database.look(
            "select h.name from hookgate.jobs j
               join hookgate.routes s on s.id = j.subscription
               join hookgate.handlers h on h.id = s.handler
               left join hookgate.lanes l on l.lane = j.lane
              where j.state = 'running'
                 or j.state <> 'held' and not s.paused and hookgate.is_paused(j.tenant_key) is not true
                and coalesce(l.state, '') not in ('halted', 'paused')",
        );
        let handlers = handlers.map_err(|error| busy(error.to_string()))?;
        if handlers.iter().any(|handler| handler == "agent") {
            self.work_as_agent();
        }
        if handlers.is_empty() {
            Ok(())
        } else {
            Err(busy(format!("jobs of {handlers:?}")))
        }
    }

    /// Plays the external worker of the pull handler.
    fn work_as_agent(&self) {
        let (Some(gateway), claim) = (self.worker(), uuid::Uuid::new_v4()) else {
            return;
        };
        let claimed = gateway.post("pull/agent/claim", &json!({"claim": claim, "max": 10}));
        for job in claimed.json["jobs"].as_array().into_iter().flatten() {
            let (text, key) = (
                job.to_string(),
                job["idempotency_key"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
            );
            self.destination.record(Call {
                handler: "agent".into(),
                key,
                events: events_in(&text),
                text,
                fate: Fate::Ok,
            });
            gateway.post(
                "pull/agent/ack",
                &json!({"claim": claim, "job": job["job"]}),
            );
        }
    }
}
