//! Finds out that a node is gone or was replaced while nobody asks it anything.
//!
//! **A Cluster tells nobody that a node was replaced.** So each node on which a lock may be held, or whose answer is awaited, is
//! asked for a key once a second, and the map is looked at if it fails, hangs or has lost its
//! slots. Once another node has taken over, nobody waits for the old one's answers any more:
//! callers try again. A node that hung, was replaced and wakes up answers what it was asked before,
//! and does not know better for a moment. So after an answer that took 100 ms, the map is looked at
//! first, for two seconds at most; if the node has lost all its slots, what it said is void, and the node that took over is
//! asked the same. A node that has lost only this slot moved the lock along, so its answer counts.

use std::sync::Weak;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::topology::Topology;

/// The pause between two looks at the nodes: about this long after a node was replaced, holders hear
/// that a lock is lost.
const BETWEEN_ROUNDS: Duration = Duration::from_secs(1);

/// Looks at the map again for as long as a node is [in doubt](super::node::Node::is_in_doubt).
pub async fn watch(topology: Weak<Topology>) {
    loop {
        sleep(BETWEEN_ROUNDS).await;
        let Some(topology) = topology.upgrade() else { return };
        let nodes = topology.responsible();
        let doubts: FuturesUnordered<_> = nodes.iter().map(|node| node.needs_refresh()).collect();
        if doubts.any(|is_in_doubt| async move { is_in_doubt }).await {
            // If nobody answers, the next look may tell more.
            let _ = topology.discover().await;
        }
    }
}
