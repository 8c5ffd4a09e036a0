//! Supabase. Auth hooks are signed with Standard Webhooks. Database webhooks are authenticated only by a header that
//! you add.
//! <https://supabase.com/docs/guides/auth/auth-hooks>
//!
//! - The secret is `v1,whsec_…`; several may be joined by `|`.
//! - `webhook-id` is new for each attempt. The stable id is in the body, `metadata.uuid`:
//!   <https://supabase.com/docs/guides/auth/auth-hooks/before-user-created-hook>,
//!   <https://github.com/supabase/auth> (`internal/hooks`)
//! - For a database webhook, set the header `x-webhook-secret`. Such a request is not signed, and it has no id:
//!   <https://supabase.com/docs/guides/database/webhooks>

use std::time::Duration;

use crate::locate::Locate::{Family, Header, Join, Json};
use crate::scheme::standard_webhooks::SharedSecret;
use crate::scheme::{Scheme, StandardWebhooks, Token};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "supabase",
    title: "Supabase",
    docs: "https://supabase.com/docs/guides/auth/auth-hooks",
    scheme: Scheme::FirstCarried(&[
        Scheme::StandardWebhooks(StandardWebhooks::shared(SharedSecret::VersionedList)),
        Scheme::Token(Token::at(Header("x-webhook-secret"))),
    ]),
    families: &["webhook-"],
    delivery_id: &[Json("/metadata/uuid"), Family("id")],
    id_names: IdNames::Event(
        "https://supabase.com/docs/guides/auth/auth-hooks/before-user-created-hook",
    ),
    event_type: &[Json("/metadata/name"), Json("/type")],
    ordering_key: &[
        Join("/", &[Json("/table"), Json("/record/id")]),
        Join("/", &[Json("/table"), Json("/old_record/id")]),
        Json("/user/id"),
        Json("/user_id"),
    ],
    version: &[Json("/metadata/time")],
    ack_deadline: Duration::from_secs(5),
    retry_horizon: Duration::from_secs(60),
    resends_automatically: false,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Supabase sends two kinds of request: auth hooks and database webhooks. For an auth hook, the HTTP \
             response decides what happens to the user who is being authenticated. A handler that runs after the \
             response cannot make that decision. Supabase retries an auth hook only after a 429 or 503 response with \
             the header `retry-after`. The retries are 2 seconds apart. Database webhooks are not signed and are never \
             retried.",
    samples: &[
        Sample {
            event: "before-user-created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/supabase_before_user_created.json"),
            object: "ff7fc9ae-3b1b-4642-9241-64adb9848a03",
        },
        Sample {
            event: "UPDATE",
            headers: &[("content-type", "application/json")],
            body: r#"{"type":"UPDATE","table":"orders","schema":"public","record":{"id":"{{object}}","status":"paid"},"old_record":{"id":"{{object}}","status":"open"}}"#,
            object: "118",
        },
    ],
    ..super::BUILT_IN
};
