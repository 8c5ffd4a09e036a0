//! Queries for the table `proxy_holds`, which stores the proxied requests that wait for a person, and the decisions on
//! them. Lock a request's key before its hold.

use sqlx::PgConnection;
use uuid::Uuid;

use super::statement::sql;

/// Opens a hold for each uncertain key that has none, or only for the key `only`. `why` is stored in the clear.
pub(crate) async fn open_uncertain(conn: &mut PgConnection, only: Option<Uuid>, why: &str) -> sqlx::Result<()> {
    macro_rules! opening {
        ($keys:literal) => {
            concat!(
                "insert into hookgate.proxy_holds (id, key, attempt, proxy, route, request, downstream, why, expires_at)
                 select nextval('hookgate.holds_id_seq'), k.id, k.owner, k.tenant, k.operation, k.key, k.downstream, $2,
                        clock_timestamp() + k.hold_for
                   from hookgate.proxy_keys k
                  where k.began_at is not null and k.status is null and k.lease_until <= clock_timestamp()
                    and not exists (select from hookgate.proxy_holds h where h.attempt = k.owner) and ",
                $keys,
                " on conflict (attempt) do nothing"
            )
        };
    }
    let query = if only.is_some() { opening!("k.id = $1") } else { opening!("$1::uuid is null") };
    sql!(query, only, why).run(conn).await
}
