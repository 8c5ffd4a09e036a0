//! Prometheus Alertmanager. Requests are not signed. Use HTTP Basic or a token. With a token, the secret is the whole
//! `Authorization` value (`Bearer …`).
//! <https://prometheus.io/docs/alerting/latest/configuration/#webhook_config>

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "alertmanager",
    title: "Prometheus Alertmanager",
    docs: "https://prometheus.io/docs/alerting/latest/configuration/#webhook_config",
    scheme: Scheme::FirstCarried(&[
        Scheme::Basic,
        Scheme::Token(Token::at(Header("authorization"))),
    ]),
    event_type: &[Json("/status")],
    ordering_key: &[Json("/groupKey")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. After a 5xx response, Alertmanager retries for as long as its setting \
             `group_interval` specifies. It never retries after a 4xx response.",
    samples: &[Sample {
        event: "firing",
        headers: &[("content-type", "application/json")],
        body: r#"{"groupKey":"{{object}}","status":"firing"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
