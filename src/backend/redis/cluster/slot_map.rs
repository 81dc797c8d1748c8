//! The slot map: the known Cluster nodes and the owner of each hash slot.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::node::Node;
use super::subscriber::ClusterSubscriber;
use crate::backend::redis::connector::Connector;
use crate::backend::redis::settings::Endpoint;
use crate::key::{SLOTS, Slot};

/// The known nodes and the owner of each hash slot.
#[derive(Debug, Default)]
pub struct SlotMap {
    /// The owner of each slot. Empty until the first discovery.
    owners: Vec<Option<Arc<Node>>>,
    /// The last known owner of each slot. During a failover, a slot may briefly have no current
    /// owner.
    last_owners: Vec<Option<Arc<Node>>>,
    nodes: HashMap<Endpoint, Arc<Node>>,
    subscriber: Option<Arc<ClusterSubscriber>>,
}

impl SlotMap {
    /// Whether no slots have been discovered yet.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// The node that owns `slot`.
    pub fn owner(&self, slot: Slot) -> Option<Arc<Node>> {
        self.owners.get(usize::from(slot)).cloned().flatten()
    }

    /// The slots that `node` owns, in ascending order.
    pub fn slots_of(&self, node: &Arc<Node>) -> impl Iterator<Item = Slot> {
        let owners = (0..).zip(&self.owners);
        owners.filter_map(move |(slot, owner)| Arc::ptr_eq(owner.as_ref()?, node).then_some(slot))
    }

    /// All nodes that own slots.
    pub fn primaries(&self) -> Vec<Arc<Node>> {
        distinct_nodes(&self.owners)
    }

    /// Whether `node`, the former owner of `slot`, has lost all its slots and `slot` has a new
    /// owner.
    pub fn is_replaced(&self, slot: Slot, node: &Arc<Node>) -> bool {
        self.owner(slot).is_some_and(|owner| !Arc::ptr_eq(&owner, node))
            && !has_slots(&self.owners, node)
    }

    /// All known nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the node at `endpoint`, which owns or is importing slots. A new node uses the
    /// settings of `connector`.
    pub fn node(&mut self, endpoint: Endpoint, connector: &Connector) -> Arc<Node> {
        let new = |endpoint: &Endpoint| Arc::new(Node::new(endpoint.clone(), connector));
        let node = self.nodes.entry(endpoint).or_insert_with_key(new).clone();
        if let Some(subscriber) = &self.subscriber {
            node.listen(subscriber);
        }
        node
    }

    /// Forwards the Pub/Sub messages of all current and future nodes to `subscriber`.
    pub fn listen(&mut self, subscriber: Arc<ClusterSubscriber>) {
        for node in self.primaries() {
            node.listen(&subscriber);
        }
        self.subscriber = Some(subscriber);
    }

    /// Assigns `slot` to `node`. Returns whether that may be a failover; see
    /// [`replace`](Self::replace).
    pub fn assign(&mut self, slot: Slot, node: &Arc<Node>) -> bool {
        let had_slots = has_slots(&self.owners, node);
        let slot = usize::from(slot);
        let Some(owner) = self.owners.get_mut(slot) else { return false };
        *owner = Some(node.clone());
        let before = self.last_owners[slot].replace(node.clone());
        let before = before.filter(|before| !Arc::ptr_eq(before, node));
        before.iter().for_each(|before| node.inherits_from(before));
        !had_slots && before.is_some()
    }

    /// Replaces all slot assignments. Returns the nodes that may have been promoted in a failover.
    ///
    /// Any change of owner may be a failover, unless the old owner still has slots and the new
    /// owner already had some. In that case the slots migrated together with their locks. Having
    /// had slots is not enough by itself: the new owner may have been a replica since the last
    /// refresh.
    pub fn replace(
        &mut self,
        owned: impl Iterator<Item = (RangeInclusive<Slot>, Endpoint)>,
        connector: &Connector,
    ) -> Vec<Arc<Node>> {
        let mut owners = vec![None; SLOTS];
        for (slots, endpoint) in owned {
            let node = self.node(endpoint, connector);
            node.connector().server().slot = Some(*slots.start());
            for slot in slots {
                if let Some(owner) = owners.get_mut(usize::from(slot)) {
                    *owner = Some(node.clone());
                }
            }
        }
        let before = std::mem::replace(&mut self.owners, owners);
        self.last_owners.resize(SLOTS, None);
        let mut changes: Vec<[Arc<Node>; 2]> = Vec::new();
        for (last_owners, to) in self.last_owners.iter_mut().zip(&self.owners) {
            let Some(to) = to else { continue };
            let from = last_owners.replace(to.clone());
            let Some(from) = from.filter(|from| !Arc::ptr_eq(from, to)) else { continue };
            to.inherits_from(&from);
            let is_known =
                |[one, other]: &[_; 2]| Arc::ptr_eq(one, &from) && Arc::ptr_eq(other, to);
            if !changes.iter().rev().any(is_known) {
                changes.push([from, to.clone()]);
            }
        }
        changes.retain(|[from, to]| !has_slots(&self.owners, from) || !has_slots(&before, to));
        let promoted = distinct_nodes(&Vec::from_iter(changes.into_iter().map(|[_, to]| Some(to))));
        // Operations in flight on a removed node still complete.
        let last_known_owners = self.last_known_owners();
        self.nodes.retain(|_, node| last_known_owners.iter().any(|one| Arc::ptr_eq(one, node)));
        promoted
    }

    /// The current or last known owners of all slots, including slots that are briefly unassigned.
    pub fn last_known_owners(&self) -> Vec<Arc<Node>> {
        distinct_nodes(&self.last_owners)
    }
}

/// The nodes in `owners`, without duplicates.
fn distinct_nodes(owners: &[Option<Arc<Node>>]) -> Vec<Arc<Node>> {
    let mut nodes: Vec<Arc<Node>> = Vec::new();
    for owner in owners.iter().flatten() {
        // A node's slots are mostly consecutive, so the most recently added node is checked first.
        if !nodes.iter().rev().any(|known| Arc::ptr_eq(known, owner)) {
            nodes.push(owner.clone());
        }
    }
    nodes
}

/// Whether `node` owns any slot.
fn has_slots(owners: &[Option<Arc<Node>>], node: &Arc<Node>) -> bool {
    owners.iter().flatten().any(|owner| Arc::ptr_eq(owner, node))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
    use tokio::time::timeout;

    use super::*;
    use crate::backend::redis::settings::{Credentials, Settings, Target};

    const ALL: RangeInclusive<Slot> = 0..=16383;

    fn at(port: u16) -> Endpoint {
        Endpoint::Tcp { host: "127.0.0.1".into(), port, family: None }
    }

    fn connector() -> Connector {
        let settings = Settings {
            target: Target::Server(at(1)),
            database: 0,
            credentials: Credentials::None,
            tls: None,
            connect_timeout: Duration::from_secs(2),
            command_timeout: Duration::from_secs(1),
            grace_period: Duration::ZERO,
            replication: None,
        };
        Connector::new(settings).unwrap()
    }

    /// Accepts every subscription and reports it on `subscribed`.
    async fn serve(listener: TcpListener, subscribed: UnboundedSender<()>) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let subscribed = subscribed.clone();
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                while let Ok(count @ 1..) = stream.read(&mut buffer).await {
                    let _ = stream.write_all(b":1\r\n").await;
                    if String::from_utf8_lossy(&buffer[..count]).contains("SUBSCRIBE") {
                        let _ = subscribed.send(());
                    }
                }
            });
        }
    }

    #[tokio::test]
    async fn a_node_that_regains_its_slots_is_subscribed_to_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (on_subscribe, mut subscribed) = unbounded_channel();
        tokio::spawn(serve(listener, on_subscribe));
        let (connector, mut map) = (connector(), SlotMap::default());
        map.replace([(ALL, at(port))].into_iter(), &connector);
        let (sender, messages) = unbounded_channel();
        map.listen(Arc::new(ClusterSubscriber::new(sender)));
        subscribed.recv().await;

        // A failover happens first, and a new subscriber is registered afterwards.
        map.replace([(ALL, at(1))].into_iter(), &connector);
        drop(messages);
        let (sender, _messages) = unbounded_channel();
        map.listen(Arc::new(ClusterSubscriber::new(sender)));
        map.replace([(ALL, at(port))].into_iter(), &connector);

        assert!(timeout(Duration::from_secs(5), subscribed.recv()).await.is_ok());
    }

    #[test]
    fn a_failover_is_detected_even_if_the_slots_were_briefly_unassigned() {
        let (connector, mut map) = (connector(), SlotMap::default());
        let others = || (100..=16383, at(2));
        map.replace([(0..=99, at(1)), others()].into_iter(), &connector);

        assert_eq!(map.replace([others()].into_iter(), &connector).len(), 0);
        assert!(map.owner(0).is_none());
        let promoted = map.replace([(0..=99, at(3)), others()].into_iter(), &connector);
        let back = map.replace([others()].into_iter(), &connector).len()
            + map.replace([(0..=99, at(3)), others()].into_iter(), &connector).len();

        assert_eq!(promoted.len(), 1);
        assert_eq!(promoted[0].endpoint(), &at(3));
        assert_eq!(back, 0, "regaining its own slots is not a failover");
    }

    #[test]
    fn an_existing_primary_that_inherits_all_slots_of_another_counts_as_a_failover() {
        let (connector, mut map) = (connector(), SlotMap::default());
        map.replace([(0..=99, at(1)), (100..=16383, at(2))].into_iter(), &connector);

        let promoted = map.replace([(ALL, at(2))].into_iter(), &connector);

        assert_eq!(Vec::from_iter(promoted.iter().map(|node| node.endpoint())), [&at(2)]);
    }

    #[test]
    fn resharding_between_two_primaries_is_not_a_failover() {
        let (connector, mut map) = (connector(), SlotMap::default());
        map.replace([(0..=99, at(1)), (100..=16383, at(2))].into_iter(), &connector);
        let growing = map.owner(100).unwrap();

        assert!(!map.assign(0, &growing));
        let moved = [(2..=99, at(1)), (0..=1, at(2)), (100..=16383, at(2))].into_iter();

        assert_eq!(map.replace(moved, &connector).len(), 0);
    }
}
