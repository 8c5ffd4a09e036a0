//! Clerk signs with Standard Webhooks, using Svix's header names.
//! <https://clerk.com/docs/webhooks/overview>
//!
//! - Header names can start with `svix-` or `webhook-`. hookgate reads only the headers that have the same prefix as
//!   the signature header.
//! - An object's version is its `updated_at`. Deleted objects lack that field, so the event's `timestamp` is used
//!   instead. `updated_at` is in milliseconds. Clerk's examples have `timestamp` in seconds or in milliseconds, so
//!   hookgate accepts both.

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::{Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "clerk",
    title: "Clerk",
    docs: "https://clerk.com/docs/webhooks/overview",
    families: &["webhook-", "svix-"],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/data/updated_at"), Json("/timestamp")],
    retry_period: Some(RetryPeriod::hours(27, "https://docs.svix.com/retries")),
    retry_horizon: Duration::from_secs(2 * 86_400),
    quirks: "Clerk sends its webhooks through Svix, a webhook delivery service.",
    samples: &[
        Sample {
            event: "user.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/clerk_user_created.json"),
            object: "user_29w83sxmDNGwOuEthce5gg56FcC",
        },
        Sample {
            event: "user.updated",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/clerk_user_updated.json"),
            object: "user_29w83sxmDNGwOuEthce5gg56FcC",
        },
        Sample {
            event: "session.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/clerk_session_created.json"),
            object: "sess_7Yk2Nn5",
        },
        Sample {
            event: "organization.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/clerk_organization_created.json"),
            object: "org_7Yk2Nn5",
        },
        Sample {
            event: "user.deleted",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/clerk_user_deleted.json"),
            object: "user_29w83sxmDNGwOuEthce5gg56FcC",
        },
        Sample {
            event: "organizationMembership.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/clerk_organizationmembership_created.json"),
            object: "orgmem_7Yk2Nn5",
        },
    ],
    ..super::STANDARD_WEBHOOKS
};
