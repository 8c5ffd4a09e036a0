//! Salesforce outbound messages. The SOAP requests are not signed. They are authenticated by a token that you put in
//! the URL, `?token=…`.
//! <https://developer.salesforce.com/docs/atlas.en-us.api.meta/api/sforce_api_om_outboundmessaging.htm>
//!
//! - The response must be a SOAP acknowledgement. After any other response, Salesforce retries for a day.
//! - A message contains up to 100 notifications. hookgate does not parse the XML, so it treats each message as one
//!   event and can't detect duplicates. Handlers can use each notification's `Id`, which stays the same in retries.

use std::time::Duration;

use crate::locate::Locate::Query;
use crate::scheme::{Scheme, Token};
use crate::{Acknowledgement, Coverage, Provider, Sample};

const ACKNOWLEDGEMENT: &str = r#"<soapenv:Envelope xmlns:soapenv="http://schemas.xmlsoap.org/soap/envelope/"><soapenv:Body><notificationsResponse xmlns="http://soap.sforce.com/2005/09/outbound"><Ack>true</Ack></notificationsResponse></soapenv:Body></soapenv:Envelope>"#;

pub(super) const PROVIDER: Provider = Provider {
    name: "salesforce",
    title: "Salesforce (outbound messages)",
    docs: "https://developer.salesforce.com/docs/atlas.en-us.api.meta/api/sforce_api_om_outboundmessaging.htm",
    scheme: Scheme::Token(Token::at(Query("token"))),
    reply: Acknowledgement {
        status: 200,
        body: Some(("text/xml", ACKNOWLEDGEMENT)),
    },
    ack_deadline: Duration::from_secs(60),
    retry_horizon: Duration::from_secs(86400),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Instead, you add a secret to the webhook's URL, as `?token=…`. Anyone who knows \
             that URL can send any event. The body is XML. In your handler, check that the element `OrganizationId` \
             contains the id of your Salesforce organization.",
    samples: &[Sample {
        event: "",
        headers: &[
            ("content-type", "text/xml; charset=utf-8"),
            ("soapaction", "\"\""),
        ],
        body: r#"<?xml version="1.0" encoding="UTF-8"?><soapenv:Envelope xmlns:soapenv="http://schemas.xmlsoap.org/soap/envelope/"><soapenv:Body><notifications xmlns="http://soap.sforce.com/2005/09/outbound"><OrganizationId>00D000000000001EAA</OrganizationId><Notification><Id>{{id}}</Id><sObject><Id>{{object}}</Id></sObject></Notification></notifications></soapenv:Body></soapenv:Envelope>"#,
        object: "0015000000VALDtAAP",
    }],
    ..super::BUILT_IN
};
