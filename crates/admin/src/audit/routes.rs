//! `/audit`: lists the changes that operators made.

use hookgate_api::{
    CURSOR, Json, JsonResult, LIMIT, OperatorState, Page, Parameter, Parameters, Routes, cursor,
};
use hookgate_store::sql::search::like;

use super::api::AuditEntry;
use super::sql::{self, Filter};

pub(crate) fn table(routes: Routes) -> Routes {
    routes.get(
        "/audit",
        "Lists audit log entries, newest first",
        SEARCH,
        list,
    )
}

/// The most audit entries that a filtered search scans for one page.
const MAX_SCANNED_ENTRIES: i64 = 10_000;

const SEARCH: &[Parameter] = &[
    Parameter::text(
        "actor",
        "The name of a person or a token, or `local`; `*` matches any characters",
    ),
    Parameter::text("action", "The action, such as `lane.*`"),
    Parameter::text(
        "object",
        "The changed object, such as `handler billing`; `*` matches any characters",
    ),
    Parameter::text(
        "about",
        "The description of the changed object, such as `*from stripe`; `*` matches any characters",
    ),
    Parameter::time("after", "Changes made at or after this time"),
    Parameter::time("before", "Changes before this time"),
    LIMIT,
    CURSOR,
];

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<AuditEntry>> {
    let limit = parameters.limit()?;
    let below = parameters
        .get("cursor")
        .map(cursor::decode_number)
        .transpose()?
        .unwrap_or(i64::MAX);
    let filter = Filter {
        actor: parameters.get("actor").map(like),
        action: parameters.get("action").map(like),
        object: parameters.get("object").map(like),
        about: parameters.get("about").map(like),
        after: parameters.time("after")?,
        before: parameters.time("before")?,
    };

    let mut tx = operator.read().await?;
    // A filtered search scans at most `MAX_SCANNED_ENTRIES` rows. If the page is not full, the next page starts where the scan
    // ended.
    let (end, examined) = match filter.is_open() {
        true => (None, limit + 1),
        false => (
            sql::nth(&mut tx, below, MAX_SCANNED_ENTRIES).await?,
            MAX_SCANNED_ENTRIES,
        ),
    };
    let items = sql::list(&mut tx, below, examined, &filter, limit + 1).await?;
    let page = Page::cut(items, limit, |last| cursor::encode_number(last.id));

    // The scan runs from newest to oldest. Once it reaches entries older than `filter.after`, no further entry can
    // match, so there is no next page.
    let end = end
        .filter(|(_, at)| filter.after.is_none_or(|after| *at >= after))
        .map(|(id, _)| id);
    Ok(Json(Page {
        next: page.next.or(end.map(cursor::encode_number)),
        ..page
    }))
}
