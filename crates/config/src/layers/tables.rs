//! Merges parsed TOML, and moves its spans.

use std::borrow::Cow;
use std::ops::Range;

use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

pub(super) type Key<'t> = Spanned<Cow<'t, str>>;

/// Sets `key` to `value`. If the old and new values are both tables, they are merged recursively instead.
pub(super) fn merge<'t>(table: &mut DeTable<'t>, key: Key<'t>, value: Spanned<DeValue<'t>>) {
    let span = value.span();
    let old = table.get_mut(&key).map(Spanned::get_mut);

    match (old, value.into_inner()) {
        (Some(DeValue::Table(old)), DeValue::Table(new)) => {
            for (key, value) in new {
                merge(old, key, value);
            }
        }
        (_, new) => {
            table.insert(key, Spanned::new(span, new));
        }
    }
}

/// Adds `offset` to the span of a value, and to those of all keys and values inside it.
pub(super) fn shift(value: Spanned<DeValue<'_>>, offset: usize) -> Spanned<DeValue<'_>> {
    let span = shift_span(value.span(), offset);
    let shifted = match value.into_inner() {
        DeValue::Table(table) => DeValue::Table(shift_table(table, offset)),
        DeValue::Array(array) => DeValue::Array(shift_array(array, offset)),
        scalar => scalar,
    };
    Spanned::new(span, shifted)
}

pub(super) fn shift_table(table: DeTable<'_>, offset: usize) -> DeTable<'_> {
    let mut shifted = DeTable::new();
    for (key, value) in table {
        let key = Spanned::new(shift_span(key.span(), offset), key.into_inner());
        shifted.insert(key, shift(value, offset));
    }
    shifted
}

fn shift_array(array: DeArray<'_>, offset: usize) -> DeArray<'_> {
    let elements = array.into_iter();
    elements.map(|element| shift(element, offset)).collect()
}

fn shift_span(span: Range<usize>, offset: usize) -> Range<usize> {
    span.start + offset..span.end + offset
}
