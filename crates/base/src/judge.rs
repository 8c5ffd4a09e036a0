//! Decides what an HTTP answer proves about its request. Judging does no I/O.
//!
//! Forwards, commands, lookups, proxies and tools all ask [`judge`]. Its table is in
//! `docs/handle/http.md#how-responses-are-classified`, and a test compares the two.

mod redirect;
mod results;
mod rules;
mod signs;

use http::HeaderMap;
use serde::{Deserialize, Serialize};

use crate::handler_protocol::Stated;
use crate::unpack;
pub use redirect::{are_namesakes, is_of_a_login};
pub use rules::{AnswerRules, WrittenRules};
pub use signs::is_web_page;

/// What an answer proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Meaning {
    /// The server has processed the request, and this is its response. For a lookup: the record exists.
    Done,
    /// It had no effect, and would get the same answer again. For a lookup: there is no such effect.
    Refused,
    /// It had no effect, and may succeed later.
    NotNow,
    Unknown,
}

/// What the request was.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Asked<'a> {
    /// A webhook. Its receiver only says that it has it, in whatever words.
    Event,
    /// A request to do something, at this path.
    Call { path: &'a str, is_json: bool },
    /// The question whether an earlier request took effect.
    Lookup,
}

/// How much of an answer's body is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Whole,
    /// It is longer than what was kept.
    Start,
    /// Only its middle is missing.
    Ends,
    /// It broke off, or did not end in time.
    Cut,
}

/// An answer. There is no `Debug`, because it may hold personal data.
#[derive(Clone, Copy)]
pub struct Heard<'a> {
    pub status: u16,
    pub headers: &'a HeaderMap,
    pub body: &'a [u8],
    pub extent: Extent,
    /// Whether an egress proxy may have given it in the server's place.
    pub may_be_a_proxys: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    pub meaning: Meaning,
    /// What decided, if the status did not. It continues "the API answered 200, ", and quotes nothing of the answer.
    /// With `Done` and no rule, it is what speaks against that: a person should look at the answer.
    pub why: Option<&'static str>,
    /// Whether one of the user's rules decided.
    pub is_by_rule: bool,
}

impl Verdict {
    /// Whether it counts as done by its status alone, against a sign in its body.
    pub fn is_doubted_success(&self) -> bool {
        self.meaning == Meaning::Done && self.why.is_some() && !self.is_by_rule
    }

    pub fn is_of_a_router(&self) -> bool {
        self.why == Some(OF_A_ROUTER)
    }

    /// Whether the receiver has stopped waiting for its own handler, which may yet succeed or fail.
    pub fn is_still_processing(&self) -> bool {
        self.why == Some(STILL_PROCESSING)
    }

    /// What the application says about its job, if that has decided.
    pub fn stated(&self, headers: &HeaderMap) -> Option<Stated> {
        Stated::of(headers)?
            .ok()
            .filter(|_| self.why == Some(STATED))
    }

    /// What is left of this if the answer came after a 307 to another path. Some frameworks redirect so after the work,
    /// and others to a notice in place of it. `is_namesake`: the path ends as before, as that of a new version does.
    pub fn after_307(self, heard: &Heard<'_>, is_namesake: bool) -> Self {
        let is_a_thing = || {
            heard.status == 201
                || signs::json(heard).is_some_and(|json| results::names_an_id(&json))
        };
        let holds = match self.meaning {
            Meaning::Done => is_namesake || self.is_by_rule || is_a_thing(),
            Meaning::Unknown => true,
            _ => {
                is_namesake
                    && (self.is_by_rule
                        || self.why.is_none() && matches!(heard.status, 400 | 402 | 409..))
            }
        };
        let why = Some("after a 307 that may have followed the work, or replaced it");
        if holds {
            self
        } else {
            Self {
                meaning: Meaning::Unknown,
                why,
                is_by_rule: false,
            }
        }
    }

    /// Such as "302, a redirect to a login".
    pub fn with_status(&self, status: u16) -> String {
        self.why
            .map_or_else(|| status.to_string(), |why| format!("{status}, {why}"))
    }
}

/// What the application states decides, or else the first of the user's rules that applies, or else the defaults.
pub fn judge(asked: Asked<'_>, heard: &Heard<'_>, rules: &AnswerRules) -> Verdict {
    if let Some(stated) = Stated::of(heard.headers).filter(|_| asked != Asked::Lookup) {
        let meaning = match stated {
            // A part of a call may have been carried out before, and a proxy would free its key.
            _ if asked != Asked::Event => Meaning::Unknown,
            Ok(Stated::Permanent) => Meaning::Refused,
            Ok(Stated::Later(_)) => Meaning::NotNow,
            Ok(Stated::Uncertain(_)) | Err(_) => Meaning::Unknown,
        };
        return Verdict {
            meaning,
            why: Some(stated.err().unwrap_or(STATED)),
            is_by_rule: false,
        };
    }
    if let Some((meaning, why)) = rules.decide(asked == Asked::Lookup, heard) {
        return Verdict {
            meaning,
            why: Some(why),
            is_by_rule: true,
        };
    }
    let (body, is_all) = unpack::start(heard.headers, heard.body);
    let extent = if is_all || heard.extent == Extent::Cut {
        heard.extent
    } else {
        Extent::Start
    };
    let heard = &Heard {
        body: &body,
        extent,
        ..*heard
    };
    let (meaning, why) = match (asked, heard.status) {
        (_, 200..=299) => success(asked, heard),
        (Asked::Lookup, 404) => by_whom(heard),
        (Asked::Lookup, _) => (Meaning::NotNow, None),
        // Load balancers answer 460 and 499 when a caller has given up, whatever the API did. A 424 passes on
        // the failure of another system, which may be a timeout.
        (_, ..200 | 408 | 424 | 460 | 499) => (Meaning::Unknown, None),
        (_, 302 | 303) if heard.may_be_a_proxys => (Meaning::Unknown, Some(OF_A_PROXY)),
        (_, 300..=499) if heard.may_be_a_proxys => (Meaning::NotNow, Some(OF_A_PROXY)),
        (_, 302 | 303) => redirect::meaning(asked, heard.headers),
        (Asked::Call { path, .. }, 307) if redirect::may_follow_work(path, heard.headers) => {
            (Meaning::Unknown, Some(redirect::UNCLEAR))
        }
        (_, 503) if signs::has_lost_backend(heard) => (Meaning::Unknown, Some(OF_A_ROUTER)),
        (_, 503) if heard.headers.contains_key("retry-after") => (Meaning::NotNow, None),
        (_, 503) if signs::has_no_backend(heard) => (Meaning::NotNow, Some(OF_A_ROUTER)),
        (_, 500..) => (Meaning::Unknown, None),
        (_, 409) if signs::should_retry(heard.headers, "false") || signs::is_a_duplicate(heard) => {
            (Meaning::Refused, None)
        }
        (_, 300..=399 | 401 | 403 | 407 | 409 | 419 | 421 | 423 | 425 | 429 | 430) => {
            (Meaning::NotNow, None)
        }
        _ if signs::should_retry(heard.headers, "true")
            || heard.headers.contains_key("retry-after") =>
        {
            (Meaning::NotNow, None)
        }
        (Asked::Call { .. }, 400) if signs::will_pass(heard) => (Meaning::NotNow, None),
        (Asked::Call { .. }, 404) if signs::names_nothing(heard) => (Meaning::NotNow, None),
        _ => by_whom(heard),
    };
    Verdict {
        meaning,
        why,
        is_by_rule: false,
    }
}

const STILL_PROCESSING: &str = "before its handler had finished";
const STATED: &str = "with the header hookgate-outcome";
const OF_A_PROXY: &str = "which without TLS may be the proxy's own answer";
const OF_A_ROUTER: &str = "in the words of a router or a web server";

/// Only the API's own refusal is its last word.
fn by_whom(heard: &Heard<'_>) -> (Meaning, Option<&'static str>) {
    if heard.may_be_a_proxys {
        (Meaning::NotNow, Some(OF_A_PROXY))
    } else if signs::is_of_a_router(heard) {
        (Meaning::NotNow, Some(OF_A_ROUTER))
    } else {
        (Meaning::Refused, None)
    }
}

/// Classifies a 2xx. If it is complete and comes from the application, it is final whatever its body says.
fn success(asked: Asked<'_>, heard: &Heard<'_>) -> (Meaning, Option<&'static str>) {
    if signs::is_login_page(heard.body) {
        return (Meaning::Unknown, Some("with a login page"));
    }
    if signs::has_error_header(heard.headers) {
        return (
            Meaning::Unknown,
            Some("with a header that tells of an error or a firewall's challenge"),
        );
    }
    // Probot and @octokit/webhooks send this after nine seconds, and never report how the listener ended:
    // <https://github.com/octokit/webhooks.js/tree/main/src/middleware>.
    if asked == Asked::Event
        && heard.status == 202
        && heard.body.trim_ascii() == b"still processing"
    {
        return (Meaning::Unknown, Some(STILL_PROCESSING));
    }

    // A webhook's receiver only has to acknowledge it, so an unexpected body is reported but not retried.
    let if_unexpected = if asked == Asked::Event {
        Meaning::Done
    } else {
        Meaning::Unknown
    };
    let json = signs::json(heard);
    let is_cut_off = heard.extent == Extent::Cut || json.is_none() && signs::ends_early(heard);
    let has_failed_items = match &json {
        Some(json) => results::has_failed_items(heard.status, json),
        None => signs::begins_partial(heard) || heard.status == 207 && is_cut_off,
    };

    // Webhooks are safe to send again, and the failed events of a batch would otherwise be lost.
    if asked == Asked::Event && has_failed_items {
        return (
            Meaning::Unknown,
            Some("with a list of results that are not all successes"),
        );
    }
    if is_cut_off && (asked != Asked::Event || signs::is_of_kind(heard, "json")) {
        return (if_unexpected, Some("but its body broke off or did not end"));
    }
    // A login page that JavaScript renders has no password field.
    if !matches!(asked, Asked::Call { is_json: false, .. }) && signs::is_web_page(heard.body) {
        return (if_unexpected, Some("with a web page"));
    }

    let has_error = has_failed_items || json.as_ref().is_some_and(results::is_error);
    let why = has_error.then_some("with an error in its body");
    if asked == Asked::Lookup
        && (has_error
            || heard.extent != Extent::Whole
            || !results::has_record(heard.body, json.as_ref()))
    {
        return (
            Meaning::Unknown,
            why.or(Some("with a result that is empty or can't be read")),
        );
    }
    (Meaning::Done, why)
}

#[cfg(test)]
mod tests;
