//! `/tables`. The list is not paginated, because the configuration limits its size.

use hookgate_api::configured::BackfillOptions;
use hookgate_api::{Json, JsonResult, OperatorState, Page, Routes};
use hookgate_base::objects::stripe;
use hookgate_repair::backfill;
use hookgate_repair::report::{self, Which};
use hookgate_store::sql::retention::partitions;

use super::api::TableStatus;
use super::sql;
use super::summary::{RowCheck, TableFacts};

const MAX_COUNTED_ROWS: i64 = 10_000;

#[rustfmt::skip]
pub(crate) fn table(routes: Routes) -> Routes {
    routes.get("/tables", "Shows how current each state table is", &[], tables)
}

async fn tables(operator: OperatorState) -> JsonResult<Page<TableStatus>> {
    let settings = operator.settings();
    let forwards = &settings.configured.destinations;
    let mut items = Vec::new();
    if forwards.values().all(|target| target.state_table.is_none()) {
        return Ok(Json(Page { items, next: None }));
    }

    let mut tx = operator.read().await?;
    let now = partitions::now(&mut tx).await?;
    let backfills = backfill::report::latest(&mut tx).await?;
    let repairs = report::read(&mut tx, Which::All).await?;

    let mut found = Vec::new();
    for (forward, target) in forwards {
        let Some(table) = &target.state_table else {
            continue;
        };
        let Some(queue) = sql::queue(&mut tx, forward).await? else {
            continue;
        };

        let loaded = sql::backfilled_types(&mut tx, forward, &queue.sources).await?;
        found.push((forward, table, queue, loaded));
    }
    // Release the connection before waiting for other databases.
    drop(tx);

    for (forward, table, queue, loaded) in found {
        let mut types_to_backfill = Vec::new();
        let mut rows = RowCheck::Passed;
        if let Some(options) = settings.configured.backfills.get(forward)
            && options.sources.values().any(Result::is_ok)
        {
            let in_use = loaded
                .iter()
                .filter(|(name, _)| options.objects.is_empty() || options.objects.contains(name));
            let listed: i64 = in_use.map(|(_, listed)| listed).sum();
            rows = check_rows(options, listed).await;

            let is_loaded = |wanted: &String| loaded.iter().any(|(name, _)| name == wanted);
            types_to_backfill.clone_from(&options.objects);
            types_to_backfill.retain(|name| is_listable(name) && !is_loaded(name));
        }

        let facts = TableFacts {
            repairs: repairs
                .iter()
                .filter(|repair| queue.sources.contains(&repair.source))
                .cloned()
                .collect(),
            backfill: backfills
                .iter()
                .find(|run| run.forward == *forward)
                .cloned(),
            types_to_backfill,
            rows,
            queue,
        };
        items.push(TableStatus {
            forward: forward.clone(),
            table: table.clone(),
            state: facts.state(),
            summary: facts.summary(now),
            needs_backfill: facts.needs_backfill(),
            reconciled_up_to: facts.reconciled_up_to(),
            queue: facts.queue,
            backfill: facts.backfill,
        });
    }
    Ok(Json(Page { items, next: None }))
}

/// Hookgate never deletes a row. If most of the `listed` objects have none, the table was emptied or replaced.
async fn check_rows(options: &BackfillOptions, listed: i64) -> RowCheck {
    if listed == 0 {
        return RowCheck::Passed;
    }

    let expected = (listed - listed / 2).min(MAX_COUNTED_ROWS);
    match options.count_rows(expected).await {
        Ok(found) if found < expected => RowCheck::TooFew { found, listed },
        Ok(_) => RowCheck::Passed,
        Err(error) => RowCheck::Failed(error),
    }
}

fn is_listable(object_type: &str) -> bool {
    stripe::object_type(object_type).is_some_and(stripe::ObjectType::is_listable)
}
