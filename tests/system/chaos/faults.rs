//! Injects faults chosen by a seeded random generator. A gateway is killed, suspended or shut down. The database
//! restarts, crashes, terminates sessions, runs out of connections, or refuses writes. The operator pauses a handler or
//! lanes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;

use crate::Profile;
use crate::fleet::{Fleet, GATEWAYS};
use crate::ledger::Ledger;
use crate::operator::Operator;
use crate::support::server::{Database, Stop};

#[derive(Debug)]
pub(crate) struct Faults {
    dice: StdRng,
    fleet: Arc<Fleet>,
    database: Arc<Database>,
    operator: Operator,
    /// The kinds of faults that `draw` has not picked yet. The list is refilled when it is empty.
    drawn: Vec<u32>,
}

impl Faults {
    pub(crate) fn new(dice: StdRng, fleet: Arc<Fleet>, database: Arc<Database>) -> Self {
        let operator = Operator::new(Arc::clone(&fleet));
        Self {
            dice,
            fleet,
            database,
            operator,
            drawn: Vec::new(),
        }
    }

    /// Causes one fault after another, until the profile's time is over.
    pub(crate) async fn inject_faults(&mut self, profile: Profile, ledger: &Ledger) {
        let until = Instant::now() + profile.lasts;
        while Instant::now() < until {
            let pause = profile
                .between_faults
                .mul_f64(self.dice.random_range(0.2..1.8));
            tokio::time::sleep(pause).await;
            let what = self.strike().await;
            ledger.count("faults", what);
        }
    }

    /// Picks the next kind of fault at random. No kind repeats until all have been used, so even a short run covers
    /// every kind.
    fn draw(&mut self) -> u32 {
        if self.drawn.is_empty() {
            self.drawn = (0..12).collect();
        }
        let at = self.dice.random_range(0..self.drawn.len());
        self.drawn.swap_remove(at)
    }

    fn milliseconds(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(self.dice.random_range(from..to))
    }

    async fn strike(&mut self) -> &'static str {
        let gateway = self.dice.random_range(0..GATEWAYS);
        match self.draw() {
            0 | 1 => {
                self.fleet.signal(gateway, Signal::KILL);
                "SIGKILL to a gateway"
            }
            2 => {
                for n in 0..GATEWAYS {
                    self.fleet.signal(n, Signal::KILL);
                }
                "SIGKILL to both gateways at once"
            }
            // A worker's lease is four seconds. Fault 3 suspends the gateway for longer than that, and fault 4 for
            // less.
            3 => {
                self.pause(
                    gateway,
                    4_500,
                    8_000,
                    "SIGSTOP of a gateway beyond its lease",
                )
                .await
            }
            4 => {
                self.pause(gateway, 200, 3_500, "SIGSTOP of a gateway within its lease")
                    .await
            }
            5 => {
                self.fleet.signal(gateway, Signal::TERM);
                "SIGTERM to a gateway"
            }
            6 => {
                self.database.terminate_backends().await;
                "sessions terminated"
            }
            7 => {
                let away = self.milliseconds(0, 2_000);
                let how = [Stop::Fast, Stop::Immediate, Stop::Kill][self.dice.random_range(0..3)];
                self.database.restart(how, away).await;
                match how {
                    Stop::Fast => "database restarted",
                    Stop::Immediate => "database restarted without a checkpoint",
                    Stop::Kill => "SIGKILL to the database",
                }
            }
            8 => {
                let held = self.milliseconds(1_000, 4_000);
                self.database.fill_slots(held).await;
                "connection slots full"
            }
            9 => {
                let held = self.milliseconds(1_000, 4_000);
                self.database.read_only(held).await;
                "database read-only"
            }
            10 => {
                let handler =
                    ["ordered", "skipping", "halting", "loose"][self.dice.random_range(0..4)];
                let held = self.milliseconds(300, 1_500);
                self.operator.pause_handler(handler, held).await;
                "a handler paused and resumed"
            }
            _ => {
                let held = self.milliseconds(300, 1_500);
                self.operator.pause_lanes(held).await;
                "lanes paused and resumed"
            }
        }
    }

    async fn pause(
        &mut self,
        gateway: usize,
        from: u64,
        to: u64,
        what: &'static str,
    ) -> &'static str {
        self.fleet.signal(gateway, Signal::STOP);
        tokio::time::sleep(self.milliseconds(from, to)).await;
        self.fleet.signal(gateway, Signal::CONT);
        what
    }
}
