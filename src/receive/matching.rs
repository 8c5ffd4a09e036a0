//! Decides which handlers' conditions filter an event out. This module does no I/O. The conditions are evaluated before
//! the request is queued (see `Writer::prepare`), so searching a large body delays only its own sender.

use std::borrow::Cow;
use std::sync::Arc;

use hookgate_providers::{Provider, Request, document, elements, values};

use crate::condition::Subject;
use crate::fields::Fields;
use crate::headers;
use crate::registry::{RequestParts, Subscription};

/// For each event, the subscriptions that take its type but whose condition filters it out. `array` is the pointer
/// to a batch's array, or `None` if the request is one event.
///
/// The document is parsed once, and each element of a batch once more, regardless of the number of conditions. Nothing
/// is parsed if no handler of the source has a condition. If a batch element can't be found, conditions treat all its
/// fields as missing.
pub(crate) fn filtered(
    provider: &Provider,
    read: RequestParts<'_>,
    array: Option<&str>,
    types: &[Option<&str>],
    subscriptions: &[Arc<Subscription>],
) -> Vec<Vec<i32>> {
    let conditional: Vec<_> =
        subscriptions.iter().filter_map(|subscription| Some((subscription, subscription.filter.as_ref()?))).collect();
    if conditional.is_empty() {
        return Vec::new();
    }
    let mut pointers: Vec<&str> = conditional.iter().flat_map(|(_, filter)| filter.pointers()).collect();
    pointers.sort_unstable();
    pointers.dedup();

    let headers = headers::decode(read.headers);
    let request = Request { method: read.method, url: read.target, headers: &headers, body: read.body };
    let document = if pointers.is_empty() { Cow::default() } else { document(provider, &request) };
    let fields = conditional.iter().any(|(_, filter)| filter.reads_parameters()).then(|| Fields::of(&request));
    let texts: Vec<&[u8]> = match array {
        None => vec![&document],
        Some(array) => elements(&document, array).unwrap_or_default().into_iter().map(str::as_bytes).collect(),
    };
    let kept_from = |(index, event_type): (usize, &Option<&str>)| {
        let found = values(texts.get(index).copied().unwrap_or_default(), &pointers);
        let json: Vec<_> = pointers.iter().copied().zip(found).collect();
        let subject = Subject { event_type: *event_type, headers: &headers, json: &json, fields: fields.as_ref() };
        let kept = conditional.iter().filter(|(subscription, _)| subscription.wants(*event_type));
        kept.filter(|(_, filter)| !filter.holds(subject)).map(|(subscription, _)| subscription.id).collect()
    };
    types.iter().enumerate().map(kept_from).collect()
}
