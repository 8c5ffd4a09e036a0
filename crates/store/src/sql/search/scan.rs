//! Goes through a range of deliveries a window at a time, so that each statement reads a limited number of rows. The
//! caller resumes from the window's end. `lookup.rs` finds windows that leave out most deliveries.

use std::cmp::Ordering;

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::sql::retention::partitions::CLASSES;
use crate::sql::{Argument, Statement, sql};

/// The bits of a delivery's id that follow its milliseconds.
const WITHIN_A_MILLISECOND: u128 = (1 << 80) - 1;

/// A range of delivery ids, from `after` (exclusive) to `last` (inclusive).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    pub after: Uuid,
    pub last: Uuid,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    OldestFirst,
    NewestFirst,
}

impl Order {
    pub fn sql(self) -> &'static str {
        if self == Self::OldestFirst {
            "asc"
        } else {
            "desc"
        }
    }

    /// `Less` if `a` comes first.
    pub(super) fn compare(self, a: Uuid, b: Uuid) -> Ordering {
        if self == Self::OldestFirst {
            a.cmp(&b)
        } else {
            b.cmp(&a)
        }
    }
}

pub fn just_before(id: Uuid) -> Uuid {
    Uuid::from_u128(id.as_u128().saturating_sub(1))
}

impl Range {
    /// The ids from `first` up to, but not including, `below`.
    pub fn below(first: Uuid, below: Uuid) -> Self {
        Self {
            after: just_before(first),
            last: just_before(below),
        }
    }

    pub fn is_empty(self) -> bool {
        self.after >= self.last
    }

    pub fn contains(self, id: Uuid) -> bool {
        self.after < id && id <= self.last
    }

    /// The ids that are in both ranges.
    pub fn within(self, other: Self) -> Self {
        Self {
            after: self.after.max(other.after),
            last: self.last.min(other.last),
        }
    }

    /// The start of the range, up to and including `end`.
    pub fn up_to(self, end: Option<Uuid>, order: Order) -> Self {
        match (end, order) {
            (None, _) => self,
            (Some(end), Order::OldestFirst) => Self {
                last: end.min(self.last),
                ..self
            },
            (Some(end), Order::NewestFirst) => Self {
                after: just_before(end).max(self.after),
                ..self
            },
        }
    }

    /// What [`Range::up_to`] leaves.
    pub(crate) fn past(self, end: Uuid, order: Order) -> Self {
        match order {
            Order::OldestFirst => Self {
                after: end.max(self.after),
                ..self
            },
            Order::NewestFirst => Self {
                last: just_before(end).min(self.last),
                ..self
            },
        }
    }

    /// The id that a scan reaches last.
    pub fn far_end(self, order: Order) -> Uuid {
        match order {
            Order::OldestFirst => self.last,
            Order::NewestFirst => Uuid::from_u128(self.after.as_u128().saturating_add(1)),
        }
    }

    /// Where a scan leaves the millisecond of `id`, or `None` if the range ends there. As a cursor, this does not give
    /// away the id of a delivery that the caller may not see.
    pub(super) fn border(self, id: Uuid, order: Order) -> Option<Uuid> {
        let border = Uuid::from_u128(match order {
            Order::OldestFirst => id.as_u128() | WITHIN_A_MILLISECOND,
            Order::NewestFirst => id.as_u128() & !WITHIN_A_MILLISECOND,
        });
        order
            .compare(border, self.far_end(order))
            .is_lt()
            .then_some(border)
    }
}

/// The deliveries that one statement examines. As an argument of `sql!`, it fills three parameters, which must be the
/// first.
#[derive(Debug, Clone)]
pub struct Window {
    pub range: Range,
    pub order: Order,
    /// The deliveries of the range that may match, or `None` for all.
    pub(crate) ids: Option<Vec<Uuid>>,
    /// The last id of the window, or `None` if nothing is left to search.
    pub end: Option<Uuid>,
}

impl Window {
    /// Drops the listed deliveries that are not this tenant's.
    pub async fn keep_tenants(
        &mut self,
        conn: &mut PgConnection,
        tenant: &str,
    ) -> sqlx::Result<()> {
        if let Some(ids) = &mut self.ids {
            *ids = crate::sql::requests::tenants::filter_deliveries(conn, ids, tenant).await?;
        }
        Ok(())
    }

    /// Leaves only these deliveries in the window. With `end`, the rest of the window is left to the next one.
    pub fn keep(&mut self, mut ids: Vec<Uuid>, end: Option<Uuid>) {
        ids.sort_unstable_by(|a, b| self.order.compare(*a, *b));
        ids.dedup();
        self.range = self.range.up_to(end, self.order);
        (self.ids, self.end) = (Some(ids), end.or(self.end));
    }

    /// Whether only the [listed](Window::listed) deliveries of the range may match.
    pub fn is_listed(&self) -> bool {
        self.ids.is_some()
    }

    /// The deliveries that were given to [`Window::keep`].
    pub fn listed(&self) -> &[Uuid] {
        self.ids.as_deref().unwrap_or_default()
    }

    /// All deliveries of a range, which the caller keeps small.
    pub fn whole(range: Range, order: Order) -> Self {
        Self {
            range,
            order,
            ids: None,
            end: None,
        }
    }

    /// Whether it is known to have no delivery.
    pub fn is_empty(&self) -> bool {
        self.ids.as_ref().is_some_and(Vec::is_empty)
    }

    /// A query for these columns of the window's deliveries.
    pub fn rows(&self, columns: &str) -> String {
        self.rows_of("deliveries", "id", columns)
    }

    /// A query for the window's rows in a partitioned table, whose column `id` names the delivery. `offset 0` keeps the
    /// planner from copying the caller's conditions to every partition.
    pub fn rows_of(&self, table: &str, id: &str, columns: &str) -> String {
        let rows = format!("select {columns} from hookgate.{table} where {id} > $1 and {id} <= $2");
        match self.ids {
            None => format!("{rows} order by {id} {} offset 0", self.order.sql()),
            Some(_) => format!(
                "select r.* from unnest($3::uuid[]) as n(wanted) cross join lateral ({rows} and {id} = wanted offset 0) r offset 0"
            ),
        }
    }
}

impl Argument<'_> for &Window {
    fn bind_to(self, statement: Statement) -> Statement {
        statement
            .bind(self.range.after)
            .bind(self.range.last)
            .bind(&self.ids)
    }
}

/// SQL condition: the LIKE pattern matches the type of any event in the delivery `d`. A missing type is treated as the
/// empty string.
pub fn matches_event_type(pattern: &str) -> String {
    format!(
        "case when d.batch is null then coalesce(d.event_type, '') like {pattern}
              else exists (select from jsonb_array_elements(d.batch) e
                            where coalesce(e ->> 'type', '') like {pattern}) end"
    )
}

/// Returns the id at which a scan of `examined` deliveries stops, or `None` if the range has fewer deliveries.
///
/// With one subquery per retention class, Postgres merges index scans and stops early, however many partitions there are.
pub async fn nth(
    conn: &mut PgConnection,
    range: Range,
    order: Order,
    examined: i64,
) -> sqlx::Result<Option<Uuid>> {
    let first = format!("order by id {} limit $3", order.sql());
    let arms = CLASSES.map(|class| {
        format!("(select id from hookgate.deliveries where retention = '{class}' and id > $1 and id <= $2 {first})")
    });
    let query = format!(
        "select id from ({} {first}) w offset $3 - 1",
        arms.join(" union all ")
    );
    sql!(AssertSqlSafe(query), range.after, range.last, examined)
        .optional_value(conn)
        .await
}

/// Like [`nth`], but goes on to the [`Range::border`].
pub async fn border(
    conn: &mut PgConnection,
    range: Range,
    order: Order,
    examined: i64,
) -> sqlx::Result<Option<Uuid>> {
    Ok(nth(conn, range, order, examined)
        .await?
        .and_then(|id| range.border(id, order)))
}
