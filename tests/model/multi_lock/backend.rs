//! The backend of the multi-lock model: two locks, each with its queue.

use super::{ClientId, Key, Operation, Reply, World};
use dist_lock::waiters::local_queue::RequestKind;

/// One lock in the backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Lock {
    pub holder: Option<ClientId>,
    pub queue: Vec<ClientId>,
}

impl World {
    /// Executes an operation atomically.
    pub(super) fn execute(&mut self, p: usize, operation: &Operation) -> Reply {
        match *operation {
            Operation::Acquire(key, id, kind) => {
                let (me, queues) = ((p, id), kind == RequestKind::JoinQueue);
                let Lock { holder, queue } = &mut self.locks[key];
                if *holder == Some(me) {
                    return Reply::Granted;
                }
                if queues && !queue.contains(&me) {
                    queue.push(me);
                }
                if holder.is_some() || queue.first().is_some_and(|first| *first != me) {
                    let ticket = queue.iter().position(|other| *other == me).unwrap_or_default();
                    return if queues { Reply::Queued(ticket as u64) } else { Reply::Busy(key) };
                }
                queue.retain(|other| *other != me);
                *holder = Some(me);
                Reply::Granted
            }
            Operation::AcquireAll(ids) => {
                let is_free = |(key, id): (Key, &usize)| {
                    let Lock { holder, queue } = &self.locks[key];
                    *holder == Some((p, *id)) || (holder.is_none() && queue.is_empty())
                };
                if let Some(busy) = ids.iter().enumerate().position(|one| !is_free(one)) {
                    return Reply::Busy(busy);
                }
                self.locks.iter_mut().zip(ids).for_each(|(lock, id)| lock.holder = Some((p, id)));
                Reply::Granted
            }
            Operation::Heartbeat(key, first) => {
                let Lock { holder, queue } = &self.locks[key];
                let ours = holder.filter(|(process, _)| *process == p).map(|(_, id)| id);
                Reply::Heartbeat(ours, holder.iter().chain(queue).any(|one| *one == (p, first)))
            }
            Operation::Release(key, id) | Operation::Cancel(key, id) => {
                let Lock { holder, queue } = &mut self.locks[key];
                queue.retain(|other| *other != (p, id));
                holder.take_if(|holder| *holder == (p, id));
                if holder.is_none() && !queue.is_empty() {
                    let next = queue.remove(0);
                    *holder = Some(next);
                    self.processes[next.0].messages.push((key, next.1));
                }
                Reply::Done
            }
        }
    }
}
