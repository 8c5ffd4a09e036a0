//! Finds the source or endpoint that a request's path names, and answers the request if there is none.

use std::sync::Arc;

use hookgate_config::declared_name;
use tokio::time::Instant;

use super::address::{Address, PathError};
use super::directory::Absent;
use super::origin::Origin;
use super::source::{Declared, Source};
use super::{Answered, Ingest, reply};

/// A source, and the request target to store if the path follows its rules.
pub(super) type Found = (Arc<Source>, Result<String, PathError>);

impl Ingest {
    /// An endpoint or a URL key that this process does not know may be new, so the database is asked first. Both wait
    /// alike, so the time does not tell a stranger which endpoints exist.
    pub(super) async fn look_up(
        &self,
        address: Address<'_>,
        target: &str,
        origin: &Origin,
        started: Instant,
    ) -> Result<Found, Absent> {
        let checked = |source: Arc<Source>| {
            let kept_target = source.path_rules.check(address, target);
            (source, kept_target)
        };
        match self.directory.get(address.name).map(checked) {
            Ok((_, Err(PathError::WrongKey))) | Err(_)
                if self
                    .directory
                    .template_of(address.name)
                    .is_some_and(|template| template.is_open_to(origin)) =>
            {
                Box::pin(self.directory.get_as_of(address.name, started))
                    .await
                    .map(checked)
            }
            found => found,
        }
    }

    /// Answers a request for which no source was found. Also returns the template that its path names, if any.
    pub(super) fn refuse_absent(
        &self,
        name: &str,
        why: Absent,
        origin: &Origin,
    ) -> (Option<Arc<Declared>>, Answered) {
        let template = self.sources.template(declared_name(name));
        let now = self.clock.now();
        // Only the name of an endpoint that exists is noted. Any other is the sender's own text.
        let mut source = template.as_ref().map(|template| &*template.label);
        let answered = match (&template, why) {
            (None, _) => (reply::unknown_source(), "unknown_source"),
            (Some(template), _) if !template.is_open_to(origin) => {
                (reply::unknown_source(), "address_not_allowed")
            }
            (_, Absent::Unknown) => (reply::unknown_source(), "unknown_endpoint"),
            (_, Absent::Unread) => (reply::retry_later(), "endpoints_unread"),
            (_, Absent::Sealed) => {
                source = Some(name);
                self.refusals.not_kept(name, "endpoint_unreadable", now);
                (reply::retry_later(), "endpoint_unreadable")
            }
        };
        self.refusals
            .note(source, answered.1, Some(origin.client), now, 0, []);
        (template, answered)
    }
}
