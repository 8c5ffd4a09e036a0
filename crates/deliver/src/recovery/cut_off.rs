//! Gives up on a job whose runs keep being interrupted by a shutdown or crash of the gateway.
//!
//! An interrupted run does not count as a failure, so the retry limit never ends such a job. But its handler may be the
//! cause, for example a deploy script that restarts the gateway. The job is marked dead as `poison`.

use hookgate_store::job::{DeadReason, LaneTransition, Transition};
use hookgate_store::sql::job_updates::JobUpdate;

const WHY: &str = "its gateway stopped or crashed during each of its last runs, and each may have had its effect. If the \
                   handler restarts the gateway, let that happen after the handler has ended. If it needs more time, \
                   raise `server.shutdown_grace`";

/// Turns an update that requeues a job into one that marks it dead. With `halts`, its lane halts.
pub(crate) fn give_up(update: &mut JobUpdate, halts: bool) {
    let Some((_, transition)) = &mut update.job else {
        return;
    };
    *transition = Transition::Dead(DeadReason::Poison);
    update.dead_error = Some(WHY.to_owned());
    if halts {
        update.lane = LaneTransition::Halts;
    }
}
