//! Finds the source or endpoint that a request's path names, and answers the request if there is none.

use std::sync::Arc;

use hookgate_config::declared_name;
use tokio::time::Instant;

use crate::request::forwarded::Origin;
use crate::response;
use crate::sources::directory::Absent;
use crate::sources::path::{Address, PathError};
use crate::sources::source::{Declared, Source};
use crate::{Answered, Ingest};

/// A source, and the request target to store if the path follows its rules.
pub(crate) type Found = (Arc<Source>, Result<String, PathError>);

impl Ingest {
    /// An endpoint or a URL key that this process does not know may be new, so the database is asked first. Both wait
    /// alike, so the time does not tell a stranger which endpoints exist.
    pub(crate) async fn look_up(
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
    pub(crate) fn refuse_absent(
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
            .note(source, answered.1, Some(origin.client), now, 0, []);
        (template, answered)
    }
}
