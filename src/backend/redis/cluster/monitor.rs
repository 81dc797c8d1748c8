//! Background health check that detects a failed or replaced Cluster node while no operation is
//! sent to it.
//!
//! A Cluster does not notify clients of a failover. So once a second, the monitor reads a key on
//! each node that may have one of our locks or owes us a reply. The slot map is refreshed if the
//! node fails, hangs or has lost its slots. After a failover, operations stop waiting for the old
//! primary and their callers retry.
//!
//! A primary that hung and was replaced still replies to earlier requests when it resumes, and
//! briefly believes that it is the primary. So a reply that took 100 ms triggers a refresh, which
//! is awaited for two seconds at most. If the node has lost all its slots, its reply is discarded
//! and the operation is sent to the new primary. If it has lost only this slot, the lock migrated
//! with the slot and the reply is valid.

use std::sync::Weak;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::topology::Topology;

/// The time between health checks. Holders learn of a lost lock about this long after a failover.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Refreshes the slot map in each round in which a node [needs
/// it](super::node::Node::needs_refresh). Ends when the topology is dropped.
pub async fn watch(topology: Weak<Topology>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(topology) = topology.upgrade() else { return };
        let nodes = topology.last_known_owners();
        let checks: FuturesUnordered<_> = nodes.iter().map(|node| node.needs_refresh()).collect();
        if checks.any(|needs_refresh| async move { needs_refresh }).await {
            // If no node replies, the next round tries again.
            let _ = topology.discover().await;
        }
    }
}
