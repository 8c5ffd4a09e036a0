//! Adyen has two kinds of webhook. A platform webhook is signed with an HMAC-SHA256 of the body. A standard webhook is
//! a list of items, and each item contains an HMAC of eight of its fields. The secret is hex-encoded.
//! <https://docs.adyen.com/development-resources/webhooks/verify-hmac-signatures>
//!
//! - In a standard webhook, the signature covers only the reference, original reference, account, merchant reference,
//!   amount, event code and success flag. Fetch any other important value from Adyen's API.
//! - The rest of a standard webhook is not signed: anyone who sees one request can change it and keep the signatures.
//! - In a platform webhook about a transfer, `data.id` identifies the transfer and is the same in all its updates.
//!   `data.sequenceNumber` counts the updates: <https://github.com/Adyen/adyen-openapi>
//!   (BalancePlatformTransferNotification). hookgate builds the delivery id from both values and the event type. Other
//!   platform webhooks have no sequence number, so hookgate uses the time at which Adyen queued them instead.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json, Root};
use crate::scheme::{KeyForm, Scheme, Signed};
use crate::{Coverage, Events, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "adyen",
    title: "Adyen",
    docs: "https://docs.adyen.com/development-resources/webhooks/verify-hmac-signatures",
    scheme: Scheme::FirstCarried(&[
        Scheme::Signed(
            Signed::base64(Header("hmacsignature"))
                .key(KeyForm::Hex)
                .only_if(&[("protocol", "HmacSHA256")]),
        ),
        Scheme::AdyenItems,
    ]),
    delivery_id: &[
        Join(
            "/",
            &[
                Json("/NotificationRequestItem/pspReference"),
                Json("/NotificationRequestItem/eventCode"),
                Json("/NotificationRequestItem/success"),
            ],
        ),
        Join(
            "/",
            &[
                Root("/type"),
                Root("/data/id"),
                Root("/data/sequenceNumber"),
            ],
        ),
        Join("/", &[Root("/type"), Root("/data/id"), Root("/timestamp")]),
    ],
    id_names: IdNames::Event(
        "https://docs.adyen.com/development-resources/webhooks/best-practices",
    ),
    test_ids: &["test_"],
    event_type: &[Json("/NotificationRequestItem/eventCode"), Root("/type")],
    ordering_key: &[
        Json("/NotificationRequestItem/originalReference"),
        Json("/NotificationRequestItem/pspReference"),
        Root("/data/id"),
    ],
    version: &[
        Json("/NotificationRequestItem/eventDate"),
        Root("/data/sequenceNumber"),
    ],
    events: Events::Each("/notificationItems"),
    volatile: &["/NotificationRequestItem/additionalData"],
    retry_period: Some(RetryPeriod::days(
        30,
        "https://docs.adyen.com/development-resources/webhooks/troubleshoot",
    )),
    retry_horizon: Duration::from_secs(30 * 86_400),
    covers: Coverage {
        body: false,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Adyen has two kinds of webhook: platform and standard. In a platform webhook, the whole body is signed. \
             In a standard webhook, most fields are not signed. While one delivery keeps failing, Adyen holds back \
             later deliveries. Adyen retries for 30 days.",
    samples: &[
        Sample {
            event: "AUTHORISATION",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/adyen_authorisation.json"),
            object: "7914073381342284",
        },
        Sample {
            event: "CAPTURE",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/adyen_capture.json"),
            object: "7914073381342284",
        },
        Sample {
            event: "REFUND",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/adyen_refund.json"),
            object: "7914073381342284",
        },
        Sample {
            event: "CHARGEBACK",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/adyen_chargeback.json"),
            object: "7914073381342284",
        },
        Sample {
            event: "balancePlatform.transfer.updated",
            headers: &[
                ("content-type", "application/json"),
                ("protocol", "HmacSHA256"),
            ],
            body: include_str!("../samples/adyen_transfer_updated.json"),
            object: "48POO45GZG11166J",
        },
    ],
    ..super::BUILT_IN
};
