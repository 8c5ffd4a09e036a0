//! Moving the handler `books` to a broker, and that broker's outages.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Values, deploying, sending};
use crate::RUNTIME;
use crate::fault::Checked;
use crate::queue::Queue;
use crate::world::World;

pub(super) fn adopt(world: &mut World, values: Values) -> Checked {
    let Some(queue) = RUNTIME.block_on(Queue::start(values[0])) else {
        return Ok(());
    };
    world.stop_all()?;
    world.queue = Some(queue);
    world.install(&world.gateway, &world.gateway.file);
    deploying::start(world)
}

/// Two events of one lane come while the broker can't be reached.
pub(super) fn away(world: &mut World, values: Values) -> Checked {
    let Some(is_cut) = world.queue.as_ref().map(|queue| queue.is_cut.clone()) else {
        return Ok(());
    };
    is_cut.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        sending::send(world, &[values[0], values[1], "ok", "invoice.paid"])?;
        std::thread::sleep(Duration::from_millis(150));
    }
    is_cut.store(false, Ordering::Relaxed);
    world.note("sent without the broker");
    Ok(())
}
