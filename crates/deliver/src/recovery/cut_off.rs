//! Ends jobs whose every run is cut off by a stop or a crash of the gateway.
//!
//! A run that is cut off is no failure, so `attempts` does not end such a job. But its handler may be the cause, as a
//! deploy script is that restarts the gateway. The job dies as `poison`, which says that it may have had its effect.

use hookgate_store::job::{Death, LaneTransition, Transition};
use hookgate_store::sql::job_updates::JobUpdate;

const WHY: &str = "its gateway stopped or crashed during each of its last runs, and each may have had its effect. If the \
                   handler restarts the gateway, let that happen after the handler has ended. If it needs more time, \
                   raise `server.shutdown_grace`";

/// Turns an update that requeues a job into one that marks it dead. With `halts`, its lane halts.
pub(crate) fn give_up(update: &mut JobUpdate, halts: bool) {
    let Some((_, transition)) = &mut update.job else {
        return;
    };
    *transition = Transition::Dead(Death::Poison);
    update.dead_error = Some(WHY.to_owned());
    if halts {
        update.lane = LaneTransition::Halts;
    }
}
