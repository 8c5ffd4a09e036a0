//! Sales, help desks, work management, content, forms and identity.
//!
//! Most of these providers report a reply, a comment or one changed field, which no later event repeats. Such an event
//! has no version here, so that an application does not skip it as out of order.
//!
//! An entry without a link uses the fields in <https://github.com/hookdeck/webhook-samples> or in the provider's sample.

mod customers;
mod work;

use crate::Locate::{self, Form, Join, Json};
use crate::record::rule::{BY_KEY, KEY, OBJECT, Records, Rule, at, records};

const BY_OBJECT: Records = records(&[OBJECT]);
const KEY_WITHOUT_VERSION: Rule = KEY.version(&[]);
const BY_KEY_WITHOUT_VERSION: Records = records(&[KEY_WITHOUT_VERSION]);

const fn without_version(name: Locate) -> Rule {
    at(name).version(&[])
}

/// Joins the parts of a name as [`crate::Object::key`] does.
const fn path(parts: &'static [Locate]) -> Locate {
    Join("/", parts)
}

pub(super) const RECORDS: &[(&str, Records)] = &[
    ("acuity", customers::ACUITY),
    ("airtable", BY_OBJECT),
    ("asana", work::ASANA),
    ("ashby", work::ASHBY),
    ("attio", customers::ATTIO),
    ("auth0", work::AUTH0),
    ("box", work::BOX),
    ("calcom", customers::CALCOM),
    ("calendly", customers::CALENDLY),
    ("chatwoot", customers::CHATWOOT),
    ("clerk", work::CLERK),
    ("clickup", work::CLICKUP),
    ("close", customers::CLOSE),
    (
        "contentful",
        records(&[KEY]).life(&["*.create"], &["*.delete"]),
    ),
    ("crisp", customers::CRISP),
    // An earlier `changes_since` asks for more changes, not for older ones.
    ("cronofy", BY_KEY_WITHOUT_VERSION),
    ("dixa", BY_KEY_WITHOUT_VERSION),
    ("docusign", work::DOCUSIGN),
    ("dropbox-sign", BY_OBJECT),
    ("exact-online", BY_OBJECT),
    ("favro", work::FAVRO),
    ("figma", BY_KEY_WITHOUT_VERSION),
    ("fireflies", BY_KEY_WITHOUT_VERSION),
    ("freshchat", customers::FRESHCHAT),
    ("freshdesk", BY_KEY.life(&["{ticket_action:created}"], &[])),
    ("front-app", BY_KEY_WITHOUT_VERSION),
    ("front-rule", BY_KEY_WITHOUT_VERSION),
    ("ghost", work::GHOST),
    ("gohighlevel", customers::GOHIGHLEVEL),
    ("gong", records(&[at(Json("/callData/metaData/id"))])),
    ("greenhouse", work::GREENHOUSE),
    ("helpscout", customers::HELPSCOUT),
    ("hubspot", customers::HUBSPOT),
    ("intercom", customers::INTERCOM),
    ("jotform", records(&[at(Form("submissionID"))])),
    ("miro", BY_OBJECT),
    ("monday", work::MONDAY),
    ("notion", work::NOTION),
    ("okta", work::OKTA),
    ("onfido", customers::ONFIDO),
    ("oura", BY_OBJECT),
    ("pandadoc", BY_KEY_WITHOUT_VERSION),
    ("pipedrive", customers::PIPEDRIVE),
    ("pylon", BY_KEY.life(&["issue.created"], &[])),
    ("quickbooks", work::QUICKBOOKS),
    ("recall", records(&[KEY, at(Json("/data/recording/id"))])),
    ("sanity", work::SANITY),
    ("savvycal", customers::SAVVYCAL),
    ("sharepoint", BY_OBJECT),
    ("smartcar", BY_KEY_WITHOUT_VERSION),
    ("strava", customers::STRAVA),
    ("sumsub", customers::SUMSUB),
    ("surveymonkey", customers::SURVEYMONKEY),
    ("survicate", customers::SURVICATE),
    // The ordering key is the whole form.
    ("tally", records(&[at(Json("/data/submissionId"))])),
    ("trello", work::TRELLO),
    ("typeform", BY_OBJECT),
    ("veriff", records(&[KEY, at(Json("/sessionId"))])),
    ("webflow", work::WEBFLOW),
    ("workos", work::WORKOS),
    ("xero", BY_OBJECT),
    ("zendesk", customers::ZENDESK),
];
