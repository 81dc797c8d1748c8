//! The nodes of a Cluster, and which of them has which slot.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::node::Node;
use super::subscriber::ClusterSubscriber;
use crate::backend::redis::connector::Connector;
use crate::backend::redis::settings::Endpoint;
use crate::key::{SLOTS, Slot};

/// The nodes of a Cluster that are known, and which has which slot.
#[derive(Debug, Default)]
pub struct Map {
    /// The owner of each slot; empty as long as nothing is known.
    owners: Vec<Option<Arc<Node>>>,
    /// The last known owner of each slot, which nobody may have for a moment during a failover.
    last: Vec<Option<Arc<Node>>>,
    nodes: HashMap<Endpoint, Arc<Node>>,
    ear: Option<Arc<ClusterSubscriber>>,
}

impl Map {
    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// The node that has `slot`.
    pub fn owner(&self, slot: Slot) -> Option<Arc<Node>> {
        self.owners.get(usize::from(slot)).cloned().flatten()
    }

    /// All nodes that have slots.
    pub fn primaries(&self) -> Vec<Arc<Node>> {
        each_once(&self.owners)
    }

    /// Whether `node`, which had `slot`, has lost all its slots, and another one has this.
    pub fn is_replaced(&self, slot: Slot, node: &Arc<Node>) -> bool {
        self.owner(slot).is_some_and(|owner| !Arc::ptr_eq(&owner, node))
            && !has_slots(&self.owners, node)
    }

    /// All nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// The node at `endpoint`, which has or gets slots, reached with the settings of `opener`.
    pub fn node(&mut self, endpoint: Endpoint, opener: &Connector) -> Arc<Node> {
        let new = |endpoint: &Endpoint| Arc::new(Node::new(endpoint.clone(), opener));
        let node = self.nodes.entry(endpoint).or_insert_with_key(new).clone();
        if let Some(ear) = &self.ear {
            node.listen(ear);
        }
        node
    }

    /// Passes the messages of all nodes, including those to come, to `ear`.
    pub fn listen(&mut self, ear: Arc<ClusterSubscriber>) {
        for node in self.primaries() {
            node.listen(&ear);
        }
        self.ear = Some(ear);
    }

    /// Gives `slot` to this node. Returns whether it [took over](Self::replace).
    pub fn assign(&mut self, slot: Slot, node: &Arc<Node>) -> bool {
        let had_slots = has_slots(&self.owners, node);
        let slot = usize::from(slot);
        let Some(owner) = self.owners.get_mut(slot) else { return false };
        *owner = Some(node.clone());
        let before = self.last[slot].replace(node.clone());
        let before = before.filter(|before| !Arc::ptr_eq(before, node));
        before.iter().for_each(|before| node.inherits_from(before));
        !had_slots && before.is_some()
    }

    /// Gives the slots to these nodes, and takes all others away. Returns the nodes that took over:
    /// they got slots of another node, which may have failed. That is ruled out only if both have slots before and after:
    /// then they were moved together with their locks. Who had some when we last looked may have been a replica since.
    pub fn replace(
        &mut self,
        owned: impl Iterator<Item = (RangeInclusive<Slot>, Endpoint)>,
        opener: &Connector,
    ) -> Vec<Arc<Node>> {
        let mut owners = vec![None; SLOTS];
        for (slots, endpoint) in owned {
            let node = self.node(endpoint, opener);
            node.connector().server().slot = Some(*slots.start());
            for slot in slots {
                if let Some(owner) = owners.get_mut(usize::from(slot)) {
                    *owner = Some(node.clone());
                }
            }
        }
        let before = std::mem::replace(&mut self.owners, owners);
        self.last.resize(SLOTS, None);
        let mut changes: Vec<[Arc<Node>; 2]> = Vec::new();
        for (last, to) in self.last.iter_mut().zip(&self.owners) {
            let Some(to) = to else { continue };
            let from = last.replace(to.clone());
            let Some(from) = from.filter(|from| !Arc::ptr_eq(from, to)) else { continue };
            to.inherits_from(&from);
            let is_known =
                |[one, other]: &[_; 2]| Arc::ptr_eq(one, &from) && Arc::ptr_eq(other, to);
            if !changes.iter().rev().any(is_known) {
                changes.push([from, to.clone()]);
            }
        }
        changes.retain(|[from, to]| !has_slots(&self.owners, from) || !has_slots(&before, to));
        let took_over = each_once(&Vec::from_iter(changes.into_iter().map(|[_, to]| Some(to))));
        // Steps that others are carrying out go on.
        let responsible = self.responsible();
        self.nodes.retain(|_, node| responsible.iter().any(|one| Arc::ptr_eq(one, node)));
        took_over
    }

    /// The nodes that have slots, or had them last: nobody may have them for a moment.
    pub fn responsible(&self) -> Vec<Arc<Node>> {
        each_once(&self.last)
    }
}

/// The nodes among `owners`.
fn each_once(owners: &[Option<Arc<Node>>]) -> Vec<Arc<Node>> {
    let mut nodes: Vec<Arc<Node>> = Vec::new();
    for owner in owners.iter().flatten() {
        // Slots of one node are mostly in a row, so the last one found is looked at first.
        if !nodes.iter().rev().any(|known| Arc::ptr_eq(known, owner)) {
            nodes.push(owner.clone());
        }
    }
    nodes
}

/// Whether this node has any slot.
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

    fn opener() -> Connector {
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

    /// Lets every client subscribe, and tells of each that does.
    async fn serve(listener: TcpListener, subscribed: UnboundedSender<()>) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let subscribed = subscribed.clone();
            tokio::spawn(async move {
                let mut room = [0; 4096];
                while let Ok(count @ 1..) = stream.read(&mut room).await {
                    let _ = stream.write_all(b":1\r\n").await;
                    if String::from_utf8_lossy(&room[..count]).contains("SUBSCRIBE") {
                        let _ = subscribed.send(());
                    }
                }
            });
        }
    }

    #[tokio::test]
    async fn a_node_that_gets_its_slots_back_is_listened_to_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (told, mut subscribed) = unbounded_channel();
        tokio::spawn(serve(listener, told));
        let (opener, mut map) = (opener(), Map::default());
        map.replace([(ALL, at(port))].into_iter(), &opener);
        let (sender, messages) = unbounded_channel();
        map.listen(Arc::new(ClusterSubscriber::new(sender)));
        subscribed.recv().await;

        // Another node takes over, and only then somebody listens anew.
        map.replace([(ALL, at(1))].into_iter(), &opener);
        drop(messages);
        let (sender, _messages) = unbounded_channel();
        map.listen(Arc::new(ClusterSubscriber::new(sender)));
        map.replace([(ALL, at(port))].into_iter(), &opener);

        assert!(timeout(Duration::from_secs(5), subscribed.recv()).await.is_ok());
    }

    #[test]
    fn a_node_takes_over_also_slots_that_nobody_had_for_a_moment() {
        let (opener, mut map) = (opener(), Map::default());
        let others = || (100..=16383, at(2));
        map.replace([(0..=99, at(1)), others()].into_iter(), &opener);

        assert_eq!(map.replace([others()].into_iter(), &opener).len(), 0);
        assert!(map.owner(0).is_none());
        let took_over = map.replace([(0..=99, at(3)), others()].into_iter(), &opener);
        let back = map.replace([others()].into_iter(), &opener).len()
            + map.replace([(0..=99, at(3)), others()].into_iter(), &opener).len();

        assert_eq!(took_over.len(), 1);
        assert_eq!(took_over[0].endpoint(), &at(3));
        assert_eq!(back, 0, "a node that has the slots again took them from nobody");
    }

    #[test]
    fn a_node_takes_over_from_one_that_is_gone_though_it_had_slots_when_we_last_looked() {
        let (opener, mut map) = (opener(), Map::default());
        map.replace([(0..=99, at(1)), (100..=16383, at(2))].into_iter(), &opener);

        let took_over = map.replace([(ALL, at(2))].into_iter(), &opener);

        assert_eq!(Vec::from_iter(took_over.iter().map(|node| node.endpoint())), [&at(2)]);
    }

    #[test]
    fn a_node_that_had_slots_takes_over_from_nobody_when_it_gets_more() {
        let (opener, mut map) = (opener(), Map::default());
        map.replace([(0..=99, at(1)), (100..=16383, at(2))].into_iter(), &opener);
        let growing = map.owner(100).unwrap();

        assert!(!map.assign(0, &growing));
        let moved = [(2..=99, at(1)), (0..=1, at(2)), (100..=16383, at(2))].into_iter();

        assert_eq!(map.replace(moved, &opener).len(), 0);
    }
}
