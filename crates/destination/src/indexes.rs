//! Formats the header value that tells a destination which events of a batch to process. This module does no I/O.

/// Formats ascending, zero-based indexes, joining consecutive indexes into ranges: `0-2,5`. If all events in a batch
/// are new, the value is one short range, however large the batch is.
pub(super) fn ranges(indexes: &[i32]) -> String {
    let mut runs: Vec<(i32, i32)> = Vec::new();
    for &index in indexes {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == index => *last = index,
            _ => runs.push((index, index)),
        }
    }

    let text = |(first, last)| {
        if first == last {
            format!("{first}")
        } else {
            format!("{first}-{last}")
        }
    };
    runs.into_iter().map(text).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    /// Parses the header value in the way that docs/reference/http.md specifies for destinations.
    fn read(text: &str) -> Vec<i32> {
        let run = |run: &str| {
            let (first, last) = run.split_once('-').unwrap_or((run, run));
            first.parse::<i32>().unwrap()..=last.parse().unwrap()
        };
        text.split(',')
            .filter(|run| !run.is_empty())
            .flat_map(run)
            .collect()
    }

    #[test]
    fn consecutive_indexes_are_formatted_as_ranges() {
        assert_eq!(ranges(&[0, 1, 2, 5, 7, 8]), "0-2,5,7-8");
        assert_eq!(ranges(&(0..10_000).collect::<Vec<_>>()), "0-9999");
    }

    proptest! {
        #[test]
        fn every_set_of_indexes_reads_back(indexes in proptest::collection::btree_set(0..300i32, 0..100)) {
            let listed: Vec<i32> = indexes.iter().copied().collect();
            prop_assert_eq!(read(&ranges(&listed)).into_iter().collect::<BTreeSet<_>>(), indexes);
        }
    }
}
