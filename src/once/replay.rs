//! Delays a replay until the record that it reports is durable.

pub use crate::pg::durability::Durability;

use crate::error::{Error, Result};
use crate::identity::Operation;
use crate::once::count;
use crate::pg::durability;
use crate::store::{Deadline, Store};
use core::time::Duration;

/// The minimum time to wait for synchronous standbys. A shorter `wait_timeout`, typically zero, would expire during the
/// normal round trip to a healthy standby.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// Waits until the records that this call has read are durable. Call it before reporting that a request is already
/// done. Fails with 55P03 if the synchronous standbys do not confirm them in time.
pub fn wait_until_durable(
    store: &Store<'_>,
    operation: Operation<'_>,
    deadline: Deadline,
    durability: Durability,
) -> Result<()> {
    // The store has noted the `xmin` of each record that it read, which identifies the commit to wait for.
    let xmins = store.take_xmins();
    if xmins.is_empty() {
        return Ok(());
    }
    // Close the tables before waiting. This releases the locks on their indexes, which would block REINDEX.
    store.close();
    let limit = deadline.remaining().map(|time| time.max(MIN_WAIT));
    if durability::wait(xmins, durability, limit) {
        return Ok(());
    }
    count::in_progress(operation);
    Err(Error::NotReplicated)
}
