//! The records of email, chat, text messages and calls.
//!
//! Many of these events report an occurrence, such as a message or a click, that no later event replaces. They have no
//! version here, because an application would skip a late one if it were flagged as out of order.

mod chat;
mod email;
mod phone;
mod slack;
mod video;

use crate::record::rule::{KEY, Records, Rule, records};

/// The ordering key names the record, and only events with an object have a version.
const UNVERSIONED_KEY: Rule = KEY.version(&[]);
const BY_UNVERSIONED_KEY: Records = records(&[UNVERSIONED_KEY]);

pub(super) const RECORDS: &[(&str, Records)] = &[
    ("ably", chat::ABLY),
    ("aircall", phone::AIRCALL),
    ("attentive", email::ATTENTIVE),
    ("braze", email::BRAZE),
    ("brevo", email::BREVO),
    ("customerio", email::CUSTOMERIO),
    ("daily", video::DAILY),
    ("dialpad", phone::DIALPAD),
    ("discord", chat::DISCORD),
    ("emailoctopus", email::EMAILOCTOPUS),
    ("kit", email::KIT),
    ("klaviyo", email::KLAVIYO),
    ("knock", email::KNOCK),
    ("line", chat::LINE),
    ("linkedin", chat::LINKEDIN),
    ("linq", BY_UNVERSIONED_KEY),
    ("livekit", video::LIVEKIT),
    ("loops", email::LOOPS),
    ("mailchimp", email::MAILCHIMP),
    ("mailersend", email::MAILERSEND),
    ("mailgun", email::MAILGUN),
    ("mandrill", BY_UNVERSIONED_KEY),
    ("messagebird", chat::MESSAGEBIRD),
    ("meta", chat::META),
    ("meta-sha1", chat::META_SHA1),
    ("novu-bridge", email::NOVU_BRIDGE),
    ("nylas", email::NYLAS),
    ("plivo-v2", phone::PLIVO_V2),
    ("plivo-v3", phone::PLIVO_V3),
    ("postmark", email::POSTMARK),
    ("pusher", BY_UNVERSIONED_KEY),
    ("resend", email::RESEND),
    ("retell", phone::RETELL),
    ("ringcentral", phone::RINGCENTRAL),
    ("salesforce-mc-ens", email::SALESFORCE_MC_ENS),
    ("sendgrid", email::SENDGRID),
    ("sinch", phone::SINCH),
    ("sinch-application", phone::SINCH_APPLICATION),
    ("sinch-numbers", phone::SINCH_NUMBERS),
    ("slack", slack::SLACK),
    ("sparkpost", BY_UNVERSIONED_KEY),
    ("teams-outgoing", chat::TEAMS_OUTGOING),
    ("telegram", chat::TELEGRAM),
    ("telnyx", phone::TELNYX),
    ("tiktok", BY_UNVERSIONED_KEY),
    ("twilio", phone::TWILIO),
    ("twitch", chat::TWITCH),
    ("vapi", phone::VAPI),
    ("viber", chat::VIBER),
    ("vonage", phone::VONAGE),
    ("vonage-sms", phone::VONAGE_SMS),
    ("webex", chat::WEBEX),
    ("x-twitter", chat::X_TWITTER),
    ("zoom", video::ZOOM),
];
