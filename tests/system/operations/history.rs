//! A history: steps that can be drawn from a seed, printed, read back and run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::actions::{ACTIONS, Action, BUCKET_ACTIONS, QUEUE_ACTIONS, REPAIR_ACTIONS, mend};
use crate::fault::Fault;
use crate::queue::KINDS;
use crate::world::World;

/// An action with one value for each of its arguments. Any step may follow any other: a step with nothing to act on
/// does nothing. So every part of a history is a history, which shrinking relies on.
#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) action: &'static Action,
    pub(crate) values: Vec<&'static str>,
}

#[derive(Clone)]
pub(crate) struct History(pub(crate) Vec<Step>);

/// How often each effect was seen.
pub(crate) type Tally = BTreeMap<&'static str, u64>;

pub(crate) struct Ran {
    pub(crate) tally: Tally,
    /// The first fault, with the index of its step. The index after the last step is the final `mend`.
    pub(crate) fault: Option<(usize, Fault)>,
}

impl History {
    /// Each seed leaves out a part of the actions. The others then meet more often, and a frequent fault does not hide
    /// the rare ones. Actions and values that `without` names are never drawn. Even seeds use buckets, and
    /// every other pair of seeds has repair. Every third seals payloads, and two in five have a broker.
    pub(crate) fn draw(seed: u64, steps: usize, without: &[&str]) -> Self {
        let mut dice = Dice(seed);
        let has_buckets = seed.is_multiple_of(2) && !without.contains(&"buckets");
        let allowed = ACTIONS
            .iter()
            .chain(BUCKET_ACTIONS.iter().filter(|_| has_buckets));
        let has_repair = seed % 4 >= 2 && !without.contains(&"provider");
        let allowed = allowed.chain(REPAIR_ACTIONS.iter().filter(|_| has_repair));
        let has_queue = seed % 5 >= 3 && !without.contains(&"queue");
        let allowed = allowed.chain(QUEUE_ACTIONS.iter().filter(|_| has_queue));
        let allowed = allowed.filter(|action| !without.contains(&action.name));
        let chosen =
            allowed.filter(|action| ["send", "lose"].contains(&action.name) || dice.below(5) < 3);
        let lots: Vec<&Action> = chosen
            .flat_map(|action| std::iter::repeat_n(action, action.weight))
            .collect();
        let mut step = || {
            let action = lots[dice.below(lots.len())];
            let values = action.arguments.iter().map(|values| {
                let value = values[dice.below(values.len())];
                if without.contains(&value) {
                    values[0]
                } else {
                    value
                }
            });
            Step {
                action,
                values: values.collect(),
            }
        };
        let mut steps: Vec<Step> = (0..steps).map(|_| step()).collect();
        // A history fetches until a step says otherwise, so resends would be rare.
        if has_repair && seed % 8 >= 4 && !without.contains(&"resend") {
            steps.splice(..0, Self::parse("method resend").0);
        }
        if seed.is_multiple_of(3) && !without.contains(&"seal") {
            steps.splice(..0, Self::parse("seal; dump overnight").0);
        }
        if has_queue {
            steps.splice(
                ..0,
                Self::parse(&format!("queue {}", KINDS[dice.below(KINDS.len())])).0,
            );
        }
        if has_buckets {
            steps.splice(..0, Self::parse("buckets").0);
        }
        Self(steps)
    }

    /// Reads what `Display` writes. An argument that is left out has its first value.
    pub(crate) fn parse(text: &str) -> Self {
        let step = |text: &str| {
            let mut words = text.split_whitespace();
            let name = words.next().unwrap_or_default();
            let action = ACTIONS
                .iter()
                .chain(BUCKET_ACTIONS)
                .chain(REPAIR_ACTIONS)
                .chain(QUEUE_ACTIONS)
                .find(|action| action.name == name);
            let action = action.unwrap_or_else(|| panic!("there is no action {name:?}"));
            let values = action.arguments.iter().map(|values| {
                let word = words.next().unwrap_or(values[0]);
                *values
                    .iter()
                    .find(|value| **value == word)
                    .unwrap_or_else(|| panic!("{word} is not in {values:?}"))
            });
            let values = values.collect();
            assert_eq!(words.next(), None, "`{text}` has too many words");
            Step { action, values }
        };
        Self(text.split(';').map(step).collect())
    }

    /// Runs the steps on a new installation. At the end an operator mends all that is stuck, after which every event
    /// must have arrived. The shop has a provider and `repair` if any step is about them.
    pub(crate) fn run(&self, patience: Duration) -> Ran {
        let is_of_repair = |step: &Step| {
            REPAIR_ACTIONS
                .iter()
                .any(|action| action.name == step.action.name)
        };
        // A broker's client closes in a task when it is dropped.
        let _runtime = crate::RUNTIME.enter();
        let mut world = World::new(patience, self.0.iter().any(is_of_repair));
        let mut at = 0;
        let mut steps = || {
            world.start()?;
            world.await_rest()?;
            for step in &self.0 {
                (step.action.run)(&mut world, &step.values)?;
                world.end_step()?;
                world.note("steps");
                at += 1;
            }
            mend(&mut world, &[])
        };
        let fault = steps().err().map(|fault| (at, fault));
        if fault.is_some() && crate::setting::<String>("HISTORY").is_some() {
            eprintln!("{}", world.logs());
        }
        Ran {
            tally: std::mem::take(&mut world.tally),
            fault,
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = |step: &Step| {
            [&[step.action.name], step.values.as_slice()]
                .concat()
                .join(" ")
        };
        f.write_str(&self.0.iter().map(words).collect::<Vec<_>>().join("; "))
    }
}

/// SplitMix64, so that a seed means the same history with every version of `rand`.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }
}
