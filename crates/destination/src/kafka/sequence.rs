//! The numbers by which a broker recognises a batch that it has. This module does no I/O.
//!
//! A broker compares only the numbers, so other records under a used number would be confirmed and lost. They get the
//! next epoch instead, which also makes the broker refuse the unconfirmed batch if that still arrives. A producer without
//! transactions may raise its epoch itself: `bumpIdempotentProducerEpoch` and `ProducerAppendInfo` in
//! <https://github.com/apache/kafka>.

use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SequenceNumber {
    pub(super) producer: i64,
    pub(super) epoch: i16,
    /// The sequence number of the batch's first record. Each record uses one number.
    pub(super) sequence: i32,
}

#[derive(Clone)]
pub(super) struct Sequencer {
    next: SequenceNumber,
    /// The ids of the records that were sent under `next`, and how many records that were.
    unconfirmed: (BTreeSet<String>, usize),
}

impl From<SequenceNumber> for Sequencer {
    fn from(next: SequenceNumber) -> Self {
        Self {
            next,
            unconfirmed: Default::default(),
        }
    }
}

impl Sequencer {
    pub(super) fn unconfirmed(&self) -> &BTreeSet<String> {
        &self.unconfirmed.0
    }

    /// Whether the next batch needs a new producer id, lest a number overflows.
    pub(super) fn is_used_up(&self) -> bool {
        self.next.epoch > i16::MAX / 2 || self.next.sequence > i32::MAX / 2
    }

    /// The number for a batch of the records with these ids.
    pub(super) fn begin(&mut self, ids: Vec<String>) -> SequenceNumber {
        let count = ids.len();
        let batch = (ids.into_iter().collect(), count);
        if self.unconfirmed.1 > 0 && self.unconfirmed != batch {
            self.next = SequenceNumber {
                epoch: self.next.epoch + 1,
                sequence: 0,
                ..self.next
            };
        }
        self.unconfirmed = batch;
        self.next
    }

    pub(super) fn confirm(&mut self) {
        self.next.sequence += std::mem::take(&mut self.unconfirmed).1 as i32;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sequence_number_is_reused_only_to_retry_the_same_unconfirmed_batch(batches in vec((btree_set("[ab]", 1..3), any::<bool>()), 0..20)) {
            let mut sequencer = Sequencer::from(SequenceNumber { producer: 1, epoch: 0, sequence: 0 });
            let (mut used, mut stored, mut open) = (BTreeMap::new(), BTreeMap::new(), None);
            for (ids, is_confirmed) in batches {
                let SequenceNumber { epoch, sequence, .. } = sequencer.begin(ids.iter().cloned().collect());
                let earlier = used.insert((epoch, sequence), ids.clone());
                prop_assert_eq!(earlier, open.take().filter(|open| *open == ids));
                let count = stored.entry(epoch).or_insert(0);
                prop_assert_eq!(sequence as usize, *count);
                if is_confirmed {
                    *count += ids.len();
                    sequencer.confirm();
                } else {
                    open = Some(ids);
                }
            }
        }
    }
}
