//! `refusals`: shows the requests that a gateway refused and what to do about them, and releases those that are kept.

pub mod advice;

use hookgate_base::counted;
use hookgate_operations::filter::DeliveryFilter;
use hookgate_operations::quarantine::api::{
    DismissRefusalsRequest, DismissedRefusals, Explanation, KeptRefusal, RecentRefusals,
    RefusalFilter, RefusalSummary, ReleasePlan, ReleaseRequest, ReleaseStatus, Released,
    ReleasedItem,
};
use hookgate_receive::rejected::log::Refusal;
use hookgate_receive::rejected::misdirected::MisdirectedPath;
use serde_json::json;
use uuid::Uuid;

use crate::commands::filter::Period;
use crate::confirm::{self, ConfirmArg};
use crate::format::{ago, query, text, time};
use crate::{
    ApiResponse, Client, Columns, Context, Exit, Failure, Run, Screen, Table, refuse_unknown_source,
};
use advice::advice;

/// Inspect rejected requests, and release them from quarantine
#[derive(Debug, clap::Parser)]
#[command(
    name = "refusals",
    args_conflicts_with_subcommands = true,
    after_help = "Without a subcommand, this lists the requests that one gateway has rejected since it started; \
                  choose the gateway with --api. The subcommands use the quarantine, which all gateways share."
)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// How many rejected requests to show, newest first
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=200))]
    limit: u32,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the quarantined requests of all gateways, newest first
    List(List),
    /// Show a rejected request and the reason for its rejection
    Show {
        /// The id of the rejected request
        id: Uuid,
    },
    /// Verify quarantined requests again, and accept those that now pass
    Release(Release),
    /// Stop reporting the requests that a source has rejected so far
    #[command(
        after_help = "The requests stay in quarantine, and can still be released. Webhooks that went to a wrong \
                      path are reported until you release them."
    )]
    Dismiss {
        /// The source or endpoint, or a template for all of its endpoints
        #[arg(long)]
        source: String,
    },
}

/// The command-line filters that select rejected requests.
#[derive(Debug, clap::Args)]
struct FilterArgs {
    /// Only requests to this source
    #[arg(long)]
    source: Option<String>,
    /// Only requests to the sources and endpoints of this tenant
    #[arg(long)]
    tenant: Option<String>,
    /// Only requests rejected for this reason, such as signature_mismatch
    #[arg(long)]
    reason: Option<String>,
    #[command(flatten)]
    period: Period,
}

#[derive(Debug, clap::Args)]
struct List {
    #[command(flatten)]
    filter: FilterArgs,
    /// How many requests to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("which").required(true).multiple(true).args(["ids", "source", "tenant", "reason", "since", "after", "before"])),
    after_help = "Requests are verified with the current secrets, and their timestamps are compared with the time \
                  when they arrived. Requests that still fail stay in quarantine."
)]
struct Release {
    /// The ids of the rejected requests
    #[arg(value_name = "ID", conflicts_with_all = ["source", "tenant", "reason", "since", "after", "before"])]
    ids: Vec<Uuid>,
    #[command(flatten)]
    filter: FilterArgs,
    /// The number of requests that you expect; required if more than 1,000 match, unless you confirm a plan
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    count: Option<i64>,
    /// Count the requests by source, without releasing them
    #[arg(long, conflicts_with = "confirmation")]
    plan: bool,
    #[command(flatten)]
    confirm: ConfirmArg,
}

impl FilterArgs {
    fn filter(&self) -> RefusalFilter {
        let DeliveryFilter { after, before, .. } = self.period.filter(ago);
        RefusalFilter {
            source: self.source.clone(),
            tenant: self.tenant.clone(),
            reason: self.reason.clone(),
            after,
            before,
            ..RefusalFilter::default()
        }
    }
}

impl Run for Args {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self.command {
            None => recent(screen, client, self.limit).await,
            Some(Command::List(args)) => list(screen, client, &args).await,
            Some(Command::Show { id }) => show(screen, client, id).await,
            Some(Command::Release(args)) => release(screen, client, &args).await,
            Some(Command::Dismiss { source }) => dismiss(screen, client, source).await,
        }
    }
}

async fn dismiss(screen: Screen, client: &Client, source: String) -> Result<Exit, Failure> {
    let request = DismissRefusalsRequest { source };
    let result: ApiResponse<DismissedRefusals> = client.post("refusals/dismiss", &request).await?;
    let source = text(&request.source);
    screen.line(match result.dismissed {
        0 => format!("The quarantine has nothing new for {source}. Any other requests that it rejected are dismissed."),
        dismissed => format!(
            "Dismissed {} of {source}. You can still release them.",
            counted(dismissed, "quarantined request", "quarantined requests")
        ),
    });
    Ok(screen.done(&result))
}

async fn recent(screen: Screen, client: &Client, limit: u32) -> Result<Exit, Failure> {
    let recent = client
        .get::<RecentRefusals>("refusals", &[("limit", limit.to_string())])
        .await?;
    if recent.items.is_empty() && recent.paths.is_empty() {
        screen.line("This gateway has rejected nothing since it started.");
    }
    if !recent.items.is_empty() {
        screen.table(&table(&recent.items));
        screen.line("");
        let mut told = Vec::new();
        for item in &recent.items {
            let advice = advice(item);
            if !told.contains(&advice) {
                screen.line(format!("{}: {advice}", text(&item.reason)));
                told.push(advice);
            }
        }
    }
    if !recent.paths.is_empty() {
        let gap = if recent.items.is_empty() { "" } else { "\n" };
        screen.line(format!(
            "{gap}These requests look like webhooks, but no source has their path:"
        ));
        screen.table(&paths_table(&recent.paths));
        screen.line(
            "\nThe right path is /in/SOURCE, and then its `url_key` if it has one. *** hides what may be a secret.",
        );
    }

    Ok(screen.done(&recent))
}

pub(super) fn paths_table(paths: &[MisdirectedPath]) -> Table {
    Columns::new(paths)
        .column("PATH", |one| text(&one.path))
        .column("MEANT FOR", |one| text(&one.sources.join(" or ")))
        .column("SIGNATURE", |one| {
            if one.verified {
                "verified"
            } else {
                "not verified"
            }
            .to_owned()
        })
        .column("REQUESTS", |one| text(&one.requests))
        .column("LAST", |one| time(one.at))
        .table()
}

fn table(items: &[Refusal]) -> Table {
    let mut table = Table::new(["REFUSED", "SOURCE", "REASON", "SENDER", "BYTES"]);
    for item in items {
        table.row([
            time(item.at),
            text(&item.source),
            text(&item.reason),
            text(&item.peer),
            text(&item.size),
        ]);
    }
    table
}

async fn list(screen: Screen, client: &Client, args: &List) -> Result<Exit, Failure> {
    let RefusalFilter {
        source,
        tenant,
        reason,
        after,
        before,
        ..
    } = args.filter.filter();
    let filters = query([
        ("source", source),
        ("tenant", tenant),
        ("reason", reason),
        ("after", after),
        ("before", before),
    ]);
    let (items, next) = client
        .list::<RefusalSummary>("refusals/kept", &filters, args.limit as usize)
        .await?;
    if items.is_empty() {
        refuse_unknown_source(client, args.filter.source.as_deref()).await?;
        screen.line("No stored rejected request matches.");
    } else {
        screen.table(&kept_table(&items));
        screen.line("\n`hookgate refusals show ID` says why.");
    }
    if next.is_some() {
        screen.line(format!(
            "There are more than these {}: --limit N shows them.",
            items.len()
        ));
    }

    Ok(screen.done(&json!({"items": items, "more": next.is_some()})))
}

pub(crate) fn kept_table(items: &[ApiResponse<RefusalSummary>]) -> Table {
    Columns::new(items)
        .column("REFUSAL", |item| text(&item.id))
        .column("REFUSED", |item| time(item.at))
        .column("SOURCE", |item| text(&item.source))
        .column("REASON", |item| text(&item.reason))
        .column("SENDER", |item| text(&item.peer))
        .column("BYTES", |item| text(&item.size))
        .table()
}

async fn show(screen: Screen, client: &Client, id: Uuid) -> Result<Exit, Failure> {
    let refusal = client
        .get::<KeptRefusal>(&format!("refusals/{id}"), &[])
        .await?;
    let summary = &refusal.summary;
    for (label, value) in [
        ("refusal", text(&summary.id)),
        ("source", text(&summary.source)),
        ("received", time(summary.at)),
        ("sender", text(&summary.peer)),
        (
            "request",
            format!("{} {}", text(&refusal.method), text(&refusal.target)),
        ),
        ("bytes", text(&summary.size)),
        ("reason", text(&summary.reason)),
    ] {
        screen.line(format!("{label:<9} {value}"));
    }
    if summary.reason == "handshake_kept" {
        screen.line(
            "\nThis handshake was answered. The provider needs its content to finish the set-up:",
        );
        screen.line(text(&refusal.body.preview));
    } else {
        screen.lines(&explained(refusal.explanation.as_ref(), id));
    }

    Ok(screen.done(&refusal))
}

/// Formats whether the gateway would accept the request now, in the same wording as `hookgate explain`.
fn explained(explanation: Option<&Explanation>, id: Uuid) -> Vec<String> {
    let Some(explanation) = explanation else {
        return vec![
            "\nThis gateway does not serve the source, so it can't explain the rejection. Unless the source is \
             disabled, removed or deleted, choose another gateway with --api."
                .to_owned(),
        ];
    };
    if explanation.accepted {
        return vec![format!(
            "now       it would be accepted: `hookgate refusals release {id}` records it"
        )];
    }

    let mut lines = vec![
        format!(
            "now       it would be rejected: {}",
            text(&explanation.verdict)
        ),
        String::new(),
    ];
    let reasons = explanation.reasons.iter().enumerate();
    lines.extend(reasons.map(|(n, reason)| {
        let sure = if reason.is_certain {
            "certain"
        } else {
            "likely"
        };
        format!("{}. ({sure}) {}", n + 1, text(&reason.sentence))
    }));
    lines.push(format!(
        "\nAfter you fix the cause (`hookgate reload` applies changed settings), `hookgate refusals \
         release {id}` records it."
    ));
    lines
}

fn print_plan(screen: Screen, plan: &ReleasePlan) -> Exit {
    let table = Columns::new(&plan.sources)
        .column("SOURCE", |row| text(&row.source))
        .column("REQUESTS", |row| text(&row.requests))
        .table();
    screen.table_or(&table, "No stored rejected request matches.");
    confirm::print_hint(screen, (plan.requests > 0).then_some(&plan.confirmation));
    screen.done(plan)
}

async fn release(screen: Screen, client: &Client, args: &Release) -> Result<Exit, Failure> {
    let filter = RefusalFilter {
        ids: (!args.ids.is_empty()).then(|| args.ids.clone()),
        ..args.filter.filter()
    };
    let mut request = ReleaseRequest {
        filter,
        count: args.count,
        confirmation: args.confirm.confirmation.clone(),
        ..ReleaseRequest::default()
    };

    // A count does not cover the requests that arrive during the release, so a plan leaves them out.
    if args.plan || args.count.is_some() {
        request.plan = true;
        let response = client
            .post::<Released>("refusals/release", &request)
            .await?;
        let plan = response.plan.clone().unwrap_or_default();
        if args.plan {
            return Ok(print_plan(screen, &plan));
        }
        request.confirmation.get_or_insert(plan.confirmation);
        request.plan = false;
    }

    // One API call releases only a limited batch, so follow the cursor until all requests are processed.
    let mut items = Vec::new();
    let mut released = 0;
    loop {
        let response = client
            .post::<Released<ApiResponse<ReleasedItem>>>("refusals/release", &request)
            .await;
        let page = match response {
            Ok(page) => page,
            Err(mut failure) => {
                if released > 0 {
                    failure.sentence += &format!(" (at least {released} released before that)");
                }
                return Err(failure);
            }
        };
        items.extend_from_slice(&page.items);
        released += page.released;
        request.cursor.clone_from(&page.next);
        if page.next.is_none() {
            break;
        }
        screen.line(format!("{released} released so far..."));
    }

    let refused: Vec<_> = items
        .iter()
        .filter(|item| item.status == ReleaseStatus::Refused)
        .collect();
    screen.line(format!(
        "{released} released, {} still rejected.",
        refused.len()
    ));
    if !refused.is_empty() {
        let mut table = Table::new(["REFUSAL", "REASON"]);
        refused
            .iter()
            .for_each(|item| table.row([text(&item.id), text(&item.reason)]));
        screen.table(&table);
        screen.line("\n`hookgate refusals show ID` says why.");
    }

    let exit = if refused.is_empty() {
        Exit::Done
    } else {
        Exit::No
    };
    screen.value(&json!({"released": released, "refused": refused.len(), "items": items}));
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_request_is_shown_with_a_command_to_diagnose_it() {
        let refusal = |source: Option<&str>, reason: &str| -> Refusal {
            let json = json!({"at": "2026-01-31T12:00:00Z", "source": source, "reason": reason, "peer": "192.0.2.1",
                              "size": 9, "headers": [], "released": false, "kept": true});
            serde_json::from_value(json).unwrap()
        };
        let mismatch = refusal(Some("github"), "signature_mismatch");
        assert!(advice(&mismatch).contains("hookgate explain --source github"));
        let lines = table(&[mismatch]).lines(None);
        assert!(
            lines[1].contains("github  signature_mismatch  192.0.2.1  9"),
            "{lines:?}"
        );
        assert!(advice(&refusal(None, "unknown_source")).contains("hookgate sources list"));
    }

    #[test]
    fn explanation_shows_the_likely_cause_or_the_next_command() {
        let id = Uuid::nil();
        let refused = json!({"accepted": false, "verdict": "signature_mismatch",
                             "reasons": [{"code": "wrong_secret", "certain": false, "sentence": "another secret"}]});
        let refused: Explanation = serde_json::from_value(refused).unwrap();
        assert_eq!(
            explained(Some(&refused), id)[2],
            "1. (likely) another secret"
        );
        let accepted = Explanation {
            accepted: true,
            ..refused
        };
        assert!(
            explained(Some(&accepted), id)[0].contains(&format!("hookgate refusals release {id}"))
        );
        assert!(explained(None, id)[0].contains("--api"));
    }
}
