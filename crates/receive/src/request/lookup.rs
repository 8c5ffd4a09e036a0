//! Finds the source or endpoint that a request's path names, and rejects the request if there is none.

use std::sync::Arc;

use hookgate_config::declared_name;
use tokio::time::Instant;

use crate::Ingest;
use crate::request::Handled;
use crate::request::forwarded::Origin;
use crate::response;
use crate::sources::directory::LookupError;
use crate::sources::path::{PathError, SourcePath};
use crate::sources::source::{Source, SourceConfig};

/// The source that a path names.
pub(super) struct Found {
    pub(super) source: Arc<Source>,
    /// The request target without its URL key, or why the source does not accept this path.
    pub(super) stored_target: Result<String, PathError>,
}

impl Found {
    fn new(source: Arc<Source>, address: SourcePath<'_>, target: &str) -> Self {
        let stored_target = source.path_rules.check(address, target);
        Self {
            source,
            stored_target,
        }
    }
}

impl Ingest {
    /// Finds the source in memory. An unknown endpoint or URL key may have been created a moment ago, so in both cases
    /// this waits for a refresh from the database. The response time therefore doesn't reveal which endpoints exist.
    pub(super) async fn look_up(
        &self,
        address: SourcePath<'_>,
        target: &str,
        origin: &Origin,
        started: Instant,
    ) -> Result<Found, LookupError> {
        let cached = self
            .directory
            .get(address.name)
            .map(|source| Found::new(source, address, target));

        let may_be_outdated = match &cached {
            Ok(found) => found.stored_target == Err(PathError::WrongKey),
            Err(_) => true,
        };
        if !may_be_outdated || !self.template_allows(address.name, origin) {
            return cached;
        }

        let source = Box::pin(self.directory.get_as_of(address.name, started)).await?;
        Ok(Found::new(source, address, target))
    }

    /// Whether `name` could be an endpoint of a template whose `allow_from` permits this sender.
    fn template_allows(&self, name: &str, origin: &Origin) -> bool {
        self.directory
            .find_template(name)
            .is_some_and(|template| template.allows_sender(origin))
    }

    /// Rejects a request for which no source was found. Also returns the template that its path names, if any.
    pub(crate) fn reject_unknown_source(
        &self,
        name: &str,
        why: LookupError,
        origin: &Origin,
    ) -> (Option<Arc<SourceConfig>>, Handled) {
        let template = self.sources.template(declared_name(name));
        let now = self.clock.now();

        // Log an endpoint's name only if the endpoint exists. Any other name is arbitrary text from the sender.
        let mut source = template.as_ref().map(|template| &*template.label);
        let (response, reason) = match (&template, why) {
            (None, _) => (response::unknown_source(), "unknown_source"),
            (Some(template), _) if !template.allows_sender(origin) => {
                (response::unknown_source(), "address_not_allowed")
            }
            (_, LookupError::Unknown) => (response::unknown_source(), "unknown_endpoint"),
            (_, LookupError::Unavailable) => (response::retry_later(), "endpoints_unread"),
            (_, LookupError::Undecryptable) => {
                source = Some(name);
                self.refusals
                    .record_unquarantined(name, "endpoint_unreadable", now);
                (response::retry_later(), "endpoint_unreadable")
            }
        };

        self.refusals
            .note(source, reason, Some(origin.client), now, 0, []);
        (template, Handled::new(response, reason))
    }
}
