//! Compares claims with the SQL function `claim_request`, which the previous release calls during a rolling upgrade.
//! Delete these tests together with that function.

use std::collections::BTreeSet;

use hookgate_testkit::postgres::database;

use super::*;
use crate::keys::claiming::{Outcome, claim_in_transaction, try_claim};
use crate::keys::decision::Reason;

const ONE: Uuid = Uuid::from_u128(1);
const HOUR: f64 = 3600.0;

/// Each bit of `bits` varies one field.
fn random_claim(bits: u32) -> Claim {
    let bit = |n: u32| bits & (1 << n) != 0;
    Claim {
        id: ONE,
        fallback_id: Uuid::from_u128(2),
        name: ONE,
        scope: ONE,
        host: Some(ONE),
        fingerprint: ONE.into_bytes(),
        caller: ONE,
        context: ONE,
        owner: Uuid::from_u128(3),
        downstream: Uuid::from_u128(4),
        lease: HOUR,
        hold_for: Some(2.0 * HOUR),
        keep_for: Some(6.0 * HOUR),
        proxy: "pay".into(),
        route: Some("refund".into()),
        summary: "new summary".into(),
        guards_seen: None,
        credentials_rotate: bit(0),
        content_hash: bit(0).then_some(ONE),
        is_derived: bit(1),
        is_random: !bit(1) && bit(2),
        has_lookup: bit(3),
        resend_within: if bit(4) { 3.0 * HOUR } else { 0.0 },
        body_to_approve: bit(5).then(|| b"body".to_vec()),
        account: bit(6).then_some(ONE),
        token_holder: bit(7).then_some(ONE),
        stable_identity: bit(8).then_some(ONE),
        passed_as: bit(9).then_some(ONE),
        unknown_headers: bit(10).then(|| "x-shop 1".into()),
    }
}

/// The state, and the downstream key and the generation if the request may be sent.
type Summary = (String, Option<Uuid>, Option<i32>);

async fn claim_as_previous_release(
    conn: &mut PgConnection,
    claim: &Claim,
) -> sqlx::Result<Summary> {
    let query = with_claims!(
        "select state, case when may_send then downstream end, case when may_send then generation end,
                hookgate.first_headers(c.id, (request).owner, headers)
           from claims, lateral hookgate.claim_request(request) c,
                lateral (select state in ('claimed', 'approved', 'again', 'doubt') as may_send) s"
    );
    bind_claims(query, &[claim]).one(conn).await
}

async fn claim_in_two_passes(conn: &mut PgConnection, claim: &Claim) -> Summary {
    let first_pass = try_claim(conn, &[claim]).await.unwrap().remove(0);
    let outcome = match first_pass {
        Some(outcome) => outcome,
        None => claim_in_transaction(conn, claim).await.unwrap(),
    };

    let state = match &outcome {
        Outcome::Claimed(_) => "claimed",
        Outcome::TakenOver(_, Takeover::Approved) => "approved",
        Outcome::TakenOver(_, Takeover::Resend) => "again",
        Outcome::TakenOver(_, Takeover::LookUp) => "doubt",
        Outcome::Finished(key) if key.response.is_some() => "finished",
        Outcome::Finished(_) => "gone",
        Outcome::Stale(_) => "stale",
        Outcome::Declined(Reason::Running) => "running",
        Outcome::Declined(Reason::Reused) => "reused",
        Outcome::Declined(Reason::OtherCaller) => "other_caller",
        Outcome::Declined(Reason::StillOpen) => "open",
        Outcome::Declined(Reason::Uncertain) => "uncertain",
        Outcome::Declined(Reason::Held(_)) => "held",
        Outcome::Declined(Reason::Rejected) => "rejected",
        Outcome::Declined(Reason::OtherRequestApproved(_)) => "approved_otherwise",
    };
    match outcome {
        Outcome::Claimed(key) => (state.into(), Some(key.downstream), Some(key.generation)),
        Outcome::TakenOver(key, _) => (state.into(), key.downstream, Some(key.generation)),
        _ => (state.into(), None, None),
    }
}

async fn execute(conn: &mut PgConnection, statements: &'static str) {
    sqlx::raw_sql(statements).execute(conn).await.unwrap();
}

async fn stored_rows(conn: &mut PgConnection) -> Vec<String> {
    let query = "\
         select pg_temp.comparable(to_jsonb(k)) from hookgate.proxy_keys k
          union all
         select pg_temp.comparable(to_jsonb(h) - 'id') from hookgate.proxy_holds h order by 1";
    sql!(query).values(conn).await.unwrap()
}

#[tokio::test]
#[ignore = "system: compares a thousand claims"]
async fn claims_have_the_same_outcome_and_write_the_same_rows_as_in_the_previous_release() {
    let database = database().await;
    let pool = database.pool().await;
    let mut conn = pool.acquire().await.unwrap();
    execute(&mut conn, include_str!("random_rows.sql")).await;
    execute(
        &mut conn,
        "select setseed(0), setval('hookgate.holds_id_seq', 100)",
    )
    .await;

    let mut states = BTreeSet::new();
    for case in (0..3000).step_by(3) {
        let claim = random_claim(case);
        execute(
            &mut conn,
            "begin; select pg_temp.insert_random_rows(); savepoint unclaimed",
        )
        .await;
        let before = stored_rows(&mut conn).await;

        let expected = claim_as_previous_release(&mut conn, &claim).await.unwrap();
        let expected_rows = stored_rows(&mut conn).await;
        execute(&mut conn, "rollback to unclaimed").await;

        let actual = claim_in_two_passes(&mut conn, &claim).await;
        let actual_rows = stored_rows(&mut conn).await;
        execute(&mut conn, "rollback").await;

        assert_eq!(actual, expected, "case {case}: {before:#?}");
        assert_eq!(actual_rows, expected_rows, "case {case}: {before:#?}");
        states.insert(actual.0);
    }
    assert_eq!(states.len(), 14, "every state but `stale`: {states:?}");
}

#[tokio::test]
async fn only_one_release_resends_an_uncertain_request() {
    let database = database().await;
    let pool = database.pool().await;
    let mut ours = pool.acquire().await.unwrap();
    let mut theirs = pool.acquire().await.unwrap();
    let retry = || Claim {
        owner: Uuid::new_v4(),
        resend_within: HOUR,
        ..random_claim(0)
    };
    let end_lease = "update hookgate.proxy_keys set lease_until = now()";
    assert_eq!(claim_in_two_passes(&mut ours, &retry()).await.0, "claimed");

    // The previous release takes the key between our two passes.
    execute(&mut ours, end_lease).await;
    let claim = retry();
    assert!(try_claim(&mut ours, &[&claim]).await.unwrap()[0].is_none());
    let (state, ..) = claim_as_previous_release(&mut theirs, &retry())
        .await
        .unwrap();
    assert_eq!(state, "again");

    execute(&mut ours, "begin").await;
    let outcome = claim_in_transaction(&mut ours, &claim).await.unwrap();
    assert!(matches!(outcome, Outcome::Declined(Reason::Running)));

    // The row of a running key is not locked, so this shows that both releases lock the same name.
    execute(&mut theirs, "set lock_timeout = '10ms'").await;
    let blocked = claim_as_previous_release(&mut theirs, &retry())
        .await
        .unwrap_err();
    let code = blocked.as_database_error().unwrap().code().unwrap();
    assert_eq!(code, "55P03", "lock_not_available");

    // This time we take the key first.
    execute(&mut ours, end_lease).await;
    assert_eq!(claim_in_two_passes(&mut ours, &claim).await.0, "again");
    execute(&mut ours, "commit").await;
    let (state, ..) = claim_as_previous_release(&mut theirs, &retry())
        .await
        .unwrap();
    assert_eq!(state, "running");
}
