//! Finds the source or endpoint that a request's path names, and rejects the request if there is none.

use std::sync::Arc;

use hookgate_config::declared_name;
use tokio::time::Instant;

use crate::Ingest;
use crate::request::Handled;
use crate::request::forwarded::Origin;
use crate::response;
use crate::sources::directory::Absent;
use crate::sources::path::{Address, PathError};
use crate::sources::source::{Declared, Source};

/// The source that a path names.
pub(super) struct Found {
    pub(super) source: Arc<Source>,
    /// The request target without its URL key, or why the source does not accept this path.
    pub(super) kept_target: Result<String, PathError>,
}

impl Found {
    fn new(source: Arc<Source>, address: Address<'_>, target: &str) -> Self {
        let kept_target = source.path_rules.check(address, target);
        Self {
            source,
            kept_target,
        }
    }
}

impl Ingest {
    /// Finds the source in memory. An unknown endpoint or URL key may have been created a moment ago, so in both cases
    /// this waits for a refresh from the database. The response time therefore doesn't reveal which endpoints exist.
    pub(super) async fn look_up(
        &self,
        address: Address<'_>,
        target: &str,
        origin: &Origin,
        started: Instant,
    ) -> Result<Found, Absent> {
        let cached = self
            .directory
            .get(address.name)
            .map(|source| Found::new(source, address, target));

        let may_be_outdated = match &cached {
            Ok(found) => found.kept_target == Err(PathError::WrongKey),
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
            .template_of(name)
            .is_some_and(|template| template.is_open_to(origin))
    }

    /// Rejects a request for which no source was found. Also returns the template that its path names, if any.
    pub(crate) fn refuse_absent(
        &self,
        name: &str,
        why: Absent,
        origin: &Origin,
    ) -> (Option<Arc<Declared>>, Handled) {
        let template = self.sources.template(declared_name(name));
        let now = self.clock.now();

        // Log an endpoint's name only if the endpoint exists. Any other name is arbitrary text from the sender.
        let mut source = template.as_ref().map(|template| &*template.label);
        let (response, reason) = match (&template, why) {
            (None, _) => (response::unknown_source(), "unknown_source"),
            (Some(template), _) if !template.is_open_to(origin) => {
                (response::unknown_source(), "address_not_allowed")
            }
            (_, Absent::Unknown) => (response::unknown_source(), "unknown_endpoint"),
            (_, Absent::Unread) => (response::retry_later(), "endpoints_unread"),
            (_, Absent::Sealed) => {
                source = Some(name);
                self.refusals.not_kept(name, "endpoint_unreadable", now);
                (response::retry_later(), "endpoint_unreadable")
            }
        };

        self.refusals
            .note(source, reason, Some(origin.client), now, 0, []);
        (template, Handled::new(response, reason))
    }
}
