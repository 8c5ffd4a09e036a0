//! Looks at the database for all background tasks at once, so that none of them polls while it has nothing to do.
//!
//! A task that would sleep and then poll asks the lookout instead, and says how long it can wait. One statement answers
//! all who can't wait for the next one. Heartbeats go along in its transaction. The lookout has no connection of its own: each
//! look borrows one of the operator pool.
//!
//! Promise: no task learns of work later than by a poll of its own, plus [`SLOW`] once if a look hangs. A look reads the
//! tables themselves, so it needs no notification, and no help from whoever wrote the rows. While looks fail or are slow,
//! the lookout is *blind*: every task then polls by itself, and reports its own errors.
//!
//! Notifications could not replace the looks. They don't pass a pooler, and applications and older gateways send none
//! for most changes.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sqlx::PgPool;
use sqlx::postgres::PgRow;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::database::{LookConnection, polled, single, without_rows};
use crate::outage;
use crate::sql::Statement;
pub(crate) use crate::sql::system::work_flags::Sight;
pub use crate::sql::system::work_flags::Sign;
use crate::sql::system::work_flags::{self, Signs};
use hookgate_base::locked;

/// Every process asks for a look each second. So an errand that can wait this long needs no look of its own.
pub const NEXT_LOOK: Duration = Duration::from_millis(1200);
/// A look that takes longer than this makes the lookout blind.
const SLOW: Duration = Duration::from_millis(250);
/// After a slow look, the lookout stays blind for this multiple of its time, but not for longer than [`SETTLING`].
const REST: u32 = 4;
/// The pause after a failed look.
const RETRY: Duration = Duration::from_secs(2);
/// How long the lookout stays blind once the database is back. Meanwhile, the tasks' own polls rid the pools of their
/// connections to a former primary, before a webhook meets one.
const SETTLING: Duration = Duration::from_secs(20);
/// A failed look is reported if another one failed within this time. A single one may have met a closed connection.
const REPEATED: Duration = Duration::from_secs(60);

/// A process's lookout. It is blind until [`Lookout::run`] has made its first look.
#[derive(Debug, Clone, Default)]
pub struct Lookout(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    sees: watch::Sender<bool>,
    questions: Mutex<Vec<Question>>,
    asked: Notify,
}

struct Question {
    signs: &'static [Sign],
    errand: Option<Statement>,
    asked_at: Instant,
    within: Duration,
    answer: oneshot::Sender<(Seen, Vec<PgRow>)>,
}

impl std::fmt::Debug for Question {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Question")
            .field("signs", &self.signs)
            .finish_non_exhaustive()
    }
}

impl Question {
    fn time_left(&self) -> Duration {
        self.within.saturating_sub(self.asked_at.elapsed())
    }
}

/// What a look has found.
#[derive(Debug, Clone)]
pub struct Seen {
    pub sight: Sight,
    /// When the look began, which was after the question.
    pub began: Instant,
}

impl Lookout {
    pub fn is_blind(&self) -> bool {
        !*self.0.sees.borrow()
    }

    /// Takes the place of a sleep before a poll. Returns within `pause` of the sign's appearance, or of the call if the
    /// sign shows already. While the lookout is blind, it returns after `pause`.
    pub async fn wait(&self, signs: &'static [Sign], pause: Duration) {
        while self.finds_none(signs, pause).await {}
    }

    /// Like [`Self::look`]. Returns whether it is certain that none of the signs shows.
    pub async fn finds_none(&self, signs: &'static [Sign], pause: Duration) -> bool {
        self.look(signs, pause)
            .await
            .is_some_and(|seen| !signs.iter().any(|sign| seen.sight.shows(*sign)))
    }

    /// Waits for the last look that begins within `pause`. If the lookout is blind, returns `None` after `pause`.
    pub async fn look(&self, signs: &'static [Sign], pause: Duration) -> Option<Seen> {
        let asked_at = Instant::now();
        let answer = self.ask(signs, None, pause).await;
        if answer.is_none() {
            sleep(pause.saturating_sub(asked_at.elapsed())).await;
        }
        answer.map(|(seen, _)| seen)
    }

    /// Runs a quick statement in the transaction of a look that begins `within` this time, and returns its rows after the
    /// commit. Returns `None` as soon as the lookout is blind. The statement may or may not have taken effect then.
    pub async fn along(&self, statement: Statement, within: Duration) -> Option<Vec<PgRow>> {
        self.ask(&[], Some(statement), within)
            .await
            .map(|(_, rows)| rows)
    }

    /// Runs a statement that may be repeated: along with the next look if possible, and otherwise on `pool`.
    pub async fn along_or_on(
        &self,
        pool: &PgPool,
        statement: impl Fn() -> Statement,
    ) -> sqlx::Result<Vec<PgRow>> {
        if let Some(rows) = self.along(statement(), NEXT_LOOK).await {
            return Ok(rows);
        }
        polled(async {
            let mut conn = single(pool).await?;
            let rows = statement().rows(&mut conn).await?;
            conn.done().await.map(|()| rows)
        })
        .await
    }

    async fn ask(
        &self,
        signs: &'static [Sign],
        errand: Option<Statement>,
        within: Duration,
    ) -> Option<(Seen, Vec<PgRow>)> {
        if self.is_blind() {
            return None;
        }
        let (answer, answered) = oneshot::channel();
        locked(&self.0.questions).push(Question {
            signs,
            errand,
            asked_at: Instant::now(),
            within,
            answer,
        });
        self.0.asked.notify_one();
        let mut sees = self.0.sees.subscribe();
        let blinded = async { sees.wait_for(|sees| !sees).await.is_ok() };
        tokio::select! {
            biased;
            answer = answered => answer.ok(),
            _ = blinded => None,
        }
    }

    /// Answers questions until the future is dropped. `lease` is `worker.lease`.
    pub async fn run(self, pool: PgPool, lease: Duration) {
        let _blind_at_the_end = Blinding(&self);
        let mut has_failed = false;
        let mut failed_at = None::<Instant>;
        loop {
            // A blind lookout is asked nothing, and looks only to find out whether it can.
            let was_blind = self.is_blind();
            let mut questions = if was_blind {
                Vec::new()
            } else {
                self.due_questions().await
            };
            let began = Instant::now();
            let found = {
                let mut looking = pin!(polled(look(&pool, was_blind, &mut questions, lease)));
                match timeout(SLOW, &mut looking).await {
                    Ok(found) => found,
                    Err(_) => {
                        self.0.sees.send_replace(false);
                        looking.await
                    }
                }
            };
            if found.is_ok() {
                outage::went_well("lookout");
            }
            match found {
                Err(error) => {
                    tracing::debug!(error = without_rows(&error), "lookout.blind");
                    if failed_at
                        .replace(Instant::now())
                        .is_some_and(|at| at.elapsed() < REPEATED)
                    {
                        outage::failed("lookout", &error);
                    }
                    self.0.sees.send_replace(false);
                    has_failed = true;
                    sleep(RETRY).await;
                }
                Ok(_) if std::mem::take(&mut has_failed) => sleep(SETTLING).await,
                Ok(_) if began.elapsed() >= SLOW => {
                    self.0.sees.send_replace(false);
                    drop(questions);
                    sleep((began.elapsed() * REST).min(SETTLING)).await;
                }
                Ok((sight, rows)) => {
                    self.0
                        .sees
                        .send_if_modified(|sees| !std::mem::replace(sees, true));
                    for (question, rows) in questions.into_iter().zip(rows) {
                        // The task may have been woken otherwise.
                        let _ = question.answer.send((
                            Seen {
                                sight: sight.clone(),
                                began,
                            },
                            rows,
                        ));
                    }
                }
            }
        }
    }

    /// Waits until a question can wait no longer. Returns it, and all others that can't wait for the look after this one.
    async fn due_questions(&self) -> Vec<Question> {
        loop {
            let soonest = {
                let mut questions = locked(&self.0.questions);
                questions.retain(|question| !question.answer.is_closed());
                let soonest = questions.iter().map(Question::time_left).min();
                if soonest == Some(Duration::ZERO) {
                    let pace = questions
                        .iter()
                        .map(|question| question.within)
                        .min()
                        .unwrap_or_default();
                    let (due, later) = std::mem::take(&mut *questions)
                        .into_iter()
                        .partition(|it| it.time_left() <= pace);
                    *questions = later;
                    return due;
                }
                soonest
            };
            let _ = timeout(soonest.unwrap_or(Duration::MAX), self.0.asked.notified()).await;
        }
    }
}

/// Sends the tasks back to their own polls if the lookout's task ends, for example by a panic.
struct Blinding<'a>(&'a Lookout);

impl Drop for Blinding<'_> {
    fn drop(&mut self) {
        self.0.0.sees.send_replace(false);
    }
}

/// Looks once. Returns the rows of each question's errand too. Transaction: the look and all errands.
async fn look(
    pool: &PgPool,
    was_blind: bool,
    questions: &mut [Question],
    lease: Duration,
) -> sqlx::Result<(Sight, Vec<Vec<PgRow>>)> {
    let asked = questions.iter().fold(Signs::default(), |asked, question| {
        asked.with(question.signs)
    });
    let mut connection = LookConnection::take(pool, was_blind).await?;
    let mut session = connection.begin().await?;
    let sight = work_flags::look(&mut session, asked, lease).await?;
    if !sight.may_write {
        // The pool closes the connection, so that the next one finds the new primary.
        return Err(std::io::Error::other("the server takes no writes").into());
    }
    let mut rows = Vec::with_capacity(questions.len());
    for question in questions {
        rows.push(match question.errand.take() {
            Some(statement) => statement.rows(&mut session).await?,
            None => Vec::new(),
        });
    }
    session.commit().await?;
    connection.vouch();
    Ok((sight, rows))
}
