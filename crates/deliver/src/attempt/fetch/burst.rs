//! Lets the events of a debounced burst share one fetch.
//!
//! All jobs of a claim were received before the claim was made. So an object that is fetched for one of them is at least
//! as new as all of them. That is not true of later events, so the cache ends with the claim.

use std::sync::Mutex;

use hookgate_base::locked;
use hookgate_base::objects::{Fetched, ObjectRef, Scope};

use crate::handler::Delivery;

/// Limits the memory of a claim whose ordering key covers many objects.
const MAX_OBJECTS: usize = 16;

/// The objects that were fetched during one claim.
#[derive(Debug, Default)]
pub(crate) struct BurstCache(Mutex<Vec<(Key, Fetched)>>);

#[derive(Debug, PartialEq)]
struct Key {
    object: String,
    scope: Scope,
}

impl Key {
    fn new(delivery: &Delivery, object: &ObjectRef) -> Option<Self> {
        Some(Self {
            object: delivery.object()?.key(),
            scope: object.scope.clone(),
        })
    }
}

impl BurstCache {
    pub(super) fn get(&self, delivery: &Delivery, object: &ObjectRef) -> Option<Fetched> {
        let wanted = Key::new(delivery, object)?;
        let entries = locked(&self.0);
        let (_, fetched) = entries.iter().find(|(key, _)| *key == wanted)?;
        Some(fetched.clone())
    }

    pub(super) fn insert(&self, delivery: &Delivery, object: &ObjectRef, fetched: Fetched) {
        let Some(key) = Key::new(delivery, object) else {
            return;
        };
        let mut entries = locked(&self.0);
        if entries.len() == MAX_OBJECTS {
            entries.remove(0);
        }
        entries.push((key, fetched));
    }
}
