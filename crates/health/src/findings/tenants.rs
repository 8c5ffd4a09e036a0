//! Finds problems at sources with `tenant_from`: events without a single tenant, and events to which their tenant's
//! pause does not apply.

use hookgate_base::counted;
use hookgate_config::findings::kinds;
use hookgate_store::sql::requests::tenants;
use hookgate_store::sql::sql;
use sqlx::PgConnection;

use super::Finding;

/// How many of the newest deliveries and of the oldest jobs are read.
const SAMPLE_SIZE: i64 = 5_000;

pub(super) async fn missing(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    if !tenants::are_read(conn).await? {
        return Ok(Vec::new());
    }

    let query = "\
         with recent as (
             select source, count(*) filter (where tenants > 1) as mixed, case when max(tenants) = 0 then count(tenants) end as bare
               from (select source, jsonb_array_length(handler_keys -> 'tenant') as tenants
                       from hookgate.deliveries order by id desc limit $1) d group by source
         ), queued as (
             select u.source, count(*) as jobs
               from (select delivery, subscription, tenant_key from hookgate.jobs order by delivery limit $1) j
               join hookgate.subscriptions u on u.id = j.subscription
               join hookgate.sources s on s.id = u.source and s.reads_tenants
              where j.tenant_key is null
                 or (select min(received_at) from hookgate.deliveries where id = j.delivery) < s.tenants_changed_at
              group by u.source
         )
         select s.name, coalesce(r.mixed, 0), coalesce(r.bare, 0), coalesce(q.jobs, 0)
           from hookgate.sources s left join recent r on r.source = s.id left join queued q on q.source = s.id
          where s.tenant_place is not null and s.reads_tenants order by s.name";
    let findings = |(source, mixed, bare, jobs): (String, i64, i64, i64)| {
        let finding = |kind, count, summary: String| {
            (count > 0).then(|| Finding::new(kind, &source, summary).count(count))
        };
        [
            finding(
                &kinds::TENANT_MIXED,
                mixed,
                format!(
                    "Source {source} got {} with the events of several tenants",
                    counted(mixed, "request", "requests")
                ),
            ),
            finding(
                &kinds::TENANT_MISSING,
                bare,
                format!("No recent request of source {source} names a tenant"),
            ),
            finding(
                &kinds::TENANT_FORMER,
                jobs,
                format!(
                    "Source {source} has {} from before `tenant_from` was changed",
                    counted(jobs, "job", "jobs")
                ),
            ),
        ]
    };
    Ok(sql!(query, SAMPLE_SIZE)
        .all(conn)
        .await?
        .into_iter()
        .flat_map(findings)
        .flatten()
        .collect())
}

pub(super) async fn unpaused(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let query = "\
         select s.name, count(*) from hookgate.sources s, hookgate.tenant_pauses p
          where s.tenant_place is not null and not s.reads_tenants
            and not exists (select from hookgate.sources where tenant = p.tenant)
          group by 1 order by 1";
    let rows: Vec<(String, i64)> = sql!(query).all(conn).await?;

    let mut findings = Vec::new();
    for (source, pauses) in rows {
        let summary = format!(
            "{} paused, but source {source} no longer has `tenant_from`, so their new events run",
            counted(pauses, "tenant is", "tenants are")
        );
        findings.push(
            Finding::new(&kinds::TENANT_UNPAUSED, &source, summary)
                .advice(kinds::TENANT_UNPAUSED.advice)
                .count(pauses),
        );
    }
    Ok(findings)
}
