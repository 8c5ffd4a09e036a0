//! Grafana Alerting signs with an HMAC-SHA256 of the body by default. If you configure a timestamp header, the
//! signature also covers the timestamp.
//! <https://grafana.com/docs/grafana/latest/alerting/configure-notifications/manage-contact-points/integrations/webhook-notifier/>
//!
//! - Keep the default signature header and name the timestamp header `X-Grafana-Timestamp`.
//! - A notification lists a group of alerts and has no version. The first alert's `startsAt` cannot serve as the
//!   version: a later notification may list an older alert first, so the value can decrease.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

const SIGNATURE: &str = "x-grafana-alerting-signature";
const TIMED: Signed = Signed::hex(Header(SIGNATURE))
    .signs(&[Part::Timestamp, Part::Lit(":"), Part::Body])
    .timestamp(Timestamp::seconds(Header("x-grafana-timestamp")));

pub(super) const PROVIDER: Provider = Provider {
    name: "grafana",
    title: "Grafana Alerting",
    docs: "https://grafana.com/docs/grafana/latest/alerting/configure-notifications/manage-contact-points/integrations/webhook-notifier/",
    scheme: Scheme::FirstCarried(&[
        Scheme::Signed(TIMED),
        Scheme::Signed(Signed::hex(Header(SIGNATURE))),
    ]),
    event_type: &[Json("/status")],
    ordering_key: &[Json("/groupKey")],
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Each request contains a group of alerts. The JSON field `groupKey` identifies the group. By default, \
             Grafana does not sign the time. If you set the contact point's timestamp header to `X-Grafana-Timestamp`, \
             Grafana signs the time and hookgate rejects old requests.",
    samples: &[Sample {
        event: "firing",
        headers: &[("content-type", "application/json")],
        body: r#"{"alerts":[{"startsAt":"{{now_rfc3339}}"}],"groupKey":"{{object}}","status":"firing"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
