//! Prepares the JSON pointers of a set of locations, so that one pass over a document finds all their values.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use crate::json::{Need, Wanted};
use crate::record::RecordReader;
use crate::{Locate, Provider};

/// A JSON pointer, and what a location needs to know about the value there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct JsonLookup {
    /// Whether the pointer starts at the whole document, even in a batch.
    is_root: bool,
    need: Need,
    pointer: &'static str,
}

impl JsonLookup {
    /// `None` unless the location itself is a JSON pointer.
    pub(crate) fn from_locate(locate: &Locate) -> Option<Self> {
        match *locate {
            Locate::Json(pointer) => Some(Self {
                is_root: false,
                need: Need::Text,
                pointer,
            }),
            Locate::Root(pointer) => Some(Self {
                is_root: true,
                need: Need::Text,
                pointer,
            }),
            Locate::IfPresent(pointer, _) => Some(Self {
                is_root: false,
                need: Need::Presence,
                pointer,
            }),
            _ => None,
        }
    }
}

/// The lookups that are read in one pass.
pub(crate) struct JsonLookups {
    lookups: Vec<JsonLookup>,
    wanted: Wanted<'static>,
}

impl JsonLookups {
    fn new(lookups: Vec<JsonLookup>) -> Self {
        Self {
            wanted: Wanted::new(lookups.iter().map(|lookup| (lookup.pointer, lookup.need))),
            lookups,
        }
    }

    /// The lookups that `document` has, with their JSON texts.
    pub(crate) fn found<'d>(
        &self,
        document: &'d [u8],
    ) -> impl Iterator<Item = (JsonLookup, &'d str)> {
        self.lookups
            .iter()
            .zip(self.wanted.scan(document))
            .filter_map(|(lookup, json)| Some((*lookup, json?)))
    }
}

/// The JSON pointers of a set of locations.
pub(crate) struct Pointers {
    pub(crate) in_document: JsonLookups,
    /// Empty unless the request is a batch.
    pub(crate) in_element: JsonLookups,
}

/// All that is prepared once to read a provider's events.
pub(crate) struct Prepared {
    pub(crate) pointers: Pointers,
    pub(crate) records: RecordReader,
}

impl Pointers {
    /// Prepares the JSON pointers in `locators`. In a batch, pointers are relative to each element, except those of
    /// [`Locate::Root`].
    pub(crate) fn new(is_batch: bool, locators: &[&[Locate]]) -> Self {
        let mut in_document = Vec::new();
        let mut in_element = Vec::new();
        for locate in locators.iter().copied().flatten() {
            locate.lookups(&mut |lookup| {
                let lookups = if is_batch && !lookup.is_root {
                    &mut in_element
                } else {
                    &mut in_document
                };
                if !lookups.contains(&lookup) {
                    lookups.push(lookup);
                }
            });
        }
        Self {
            in_document: JsonLookups::new(in_document),
            in_element: JsonLookups::new(in_element),
        }
    }

    /// The pointers with which a provider's events are read. They are prepared at their first use and never freed.
    ///
    /// A provider's lists are `'static` and immutable, so their addresses and lengths identify their contents. Lists
    /// from a configuration are interned, so a reload adds nothing here.
    pub(crate) fn for_events(provider: &Provider, is_batch: bool) -> &'static Prepared {
        static CACHE: RwLock<BTreeMap<CacheKey, &'static Prepared>> = RwLock::new(BTreeMap::new());

        let lists = [
            provider.delivery_id,
            provider.dedup_scope,
            provider.event_type,
            provider.ordering_key,
            provider.version,
        ];
        let key = CacheKey {
            lists: lists.map(ListId::of),
            type_signs: ListId::of(provider.type_signs),
            is_batch,
            provider: provider.name,
        };
        let cached = CACHE
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&key)
            .copied();
        if let Some(prepared) = cached {
            return prepared;
        }

        let type_signs: Vec<Locate> = provider.type_signs.iter().map(|sign| sign.at).collect();
        let records = RecordReader::new(provider);
        let pointers = Self::new(
            is_batch,
            &[&lists.concat(), &type_signs, &records.locations()],
        );

        let mut cache = CACHE.write().unwrap_or_else(PoisonError::into_inner);
        let prepared: &'static Prepared = cache
            .entry(key)
            .or_insert_with(|| Box::leak(Box::new(Prepared { pointers, records })));
        prepared
    }
}

/// Everything on which a [`Prepared`] depends.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CacheKey {
    lists: [ListId; 5],
    type_signs: ListId,
    is_batch: bool,
    provider: &'static str,
}

/// Identifies a `'static` list without comparing its contents.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListId {
    address: usize,
    len: usize,
}

impl ListId {
    fn of<T>(list: &'static [T]) -> Self {
        Self {
            address: list.as_ptr().addr(),
            len: list.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TypeSign;

    #[test]
    fn providers_share_pointers_only_if_they_share_every_list() {
        static BOTH: [Locate; 2] = [Locate::Json("/a"), Locate::Json("/b")];
        static SIGNS: [TypeSign; 1] = [TypeSign::text("/b", "", &[])];
        let base = Provider {
            ordering_key: &BOTH[..1],
            ..Provider::DEFAULT
        };
        let found = |provider: &Provider, is_batch| {
            let lookups = &Pointers::for_events(provider, is_batch)
                .pointers
                .in_document;
            lookups
                .found(br#"{"a":1,"b":2}"#)
                .map(|(_, json)| json)
                .collect::<String>()
        };
        assert_eq!(
            (found(&base, false), found(&base, true)),
            ("1".to_owned(), String::new())
        );
        for other in [
            Provider {
                ordering_key: &BOTH,
                ..base
            },
            Provider {
                delivery_id: &BOTH,
                ..base
            },
            Provider {
                dedup_scope: &BOTH,
                ..base
            },
            Provider {
                event_type: &BOTH,
                ..base
            },
            Provider {
                version: &BOTH,
                ..base
            },
            Provider {
                type_signs: &SIGNS,
                ..base
            },
        ] {
            assert_eq!(found(&other, false), "12");
        }
        let renamed = Provider {
            title: "Other",
            ..base
        };
        assert!(std::ptr::eq(
            Pointers::for_events(&base, false),
            Pointers::for_events(&renamed, false)
        ));
    }
}
