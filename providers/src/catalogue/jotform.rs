//! Jotform. Requests are not signed, so put `?token=…` in the webhook URL.
//! <https://www.jotform.com/help/245-how-to-setup-a-webhook-with-jotform/>
//!
//! - The body is a multipart form. An edited submission keeps its `submissionID`, so the content counts too.
//! - Second-hand: in requests that users have published, `rawRequest` has the times at which the form was sent.

use crate::locate::Locate::{Form, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "jotform",
    title: "Jotform",
    docs: "https://www.jotform.com/help/245-how-to-setup-a-webhook-with-jotform/",
    scheme: Scheme::Token(Token::at(Query("token"))),
    delivery_id: &[Form("submissionID")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed, so add your secret to the webhook's URL as `?token=SECRET`. Anyone who knows \
             that URL can send any event. The body is a multipart form. Its field `rawRequest` contains the submitted \
             answers as JSON. A request is a duplicate if its `submissionID` and all its other fields are the same.",
    samples: &[Sample {
        event: "submission",
        headers: &[("content-type", "multipart/form-data; boundary=b118")],
        body: "--b118\r\nContent-Disposition: form-data; name=\"formID\"\r\n\r\n{{object}}\r\n\
               --b118\r\nContent-Disposition: form-data; name=\"submissionID\"\r\n\r\n{{id}}\r\n--b118--",
        object: "250118",
    }],
    ..super::BUILT_IN
};
