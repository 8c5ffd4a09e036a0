//! Apple's App Store Server Notifications, version 2. The body's field `signedPayload` is a token with the event.
//! <https://developer.apple.com/documentation/appstoreservernotifications>
//!
//! - Apple retries after 1, 12, 24, 48 and 72 hours, but not in the sandbox:
//!   <https://developer.apple.com/documentation/appstoreservernotifications/responding-to-app-store-server-notifications>
//! - Signatures and their dates are left out of the fingerprint, so a retry is a duplicate even if it is signed anew.
//! - Only Apple can sign, so the sample is a decoded payload.

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::scheme::Scheme;
use crate::{IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "app-store",
    title: "Apple App Store Server Notifications v2",
    docs: "https://developer.apple.com/documentation/appstoreservernotifications",
    scheme: Scheme::AppStore,
    delivery_id: &[Json("/notificationUUID")],
    id_names: IdNames::Event(
        "https://developer.apple.com/documentation/appstoreservernotifications/notificationuuid",
    ),
    event_type: &[Json("/notificationType")],
    ordering_key: &[Json("/data/transactionInfo/originalTransactionId")],
    version: &[Json("/signedDate")],
    volatile: &[
        "/signedDate",
        "/data/signedTransactionInfo",
        "/data/signedRenewalInfo",
        "/data/transactionInfo/signedDate",
        "/data/renewalInfo/signedDate",
        "/appData/signedAppTransactionInfo",
    ],
    retry_period: Some(RetryPeriod::hours(
        157,
        "https://developer.apple.com/documentation/appstoreservernotifications/responding-to-app-store-server-notifications",
    )),
    retry_horizon: Duration::from_secs(7 * 86_400),
    quirks: "The secret names your app: `BUNDLE_ID:APPLE_ID` for production, or `BUNDLE_ID:sandbox` for the sandbox. \
             Give a source both to accept both. Apple's root certificate is built in, and revocation is not checked. \
             JSON locations refer to the decoded `signedPayload`, to which hookgate adds the decoded \
             `/data/transactionInfo` and `/data/renewalInfo`. A forward sends the body as Apple sent it. Apple retries \
             five times in about a week, but never in the sandbox.",
    samples: &[Sample {
        event: "DID_RENEW",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/app_store_did_renew.json"),
        object: "2000000118027001",
    }],
    ..super::BUILT_IN
};
