//! The backend of the multi-lock model: two locks, each with its queue.

use super::{ClientId, Key, MAX_CALLERS, Operation, Phase, Reply, Wants, World};
use dist_lock::backend::{Holder, LockMode};
use dist_lock::waiters::local_queue::RequestKind;

/// One lock in the backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Lock {
    pub holder: Option<ClientId>,
    pub queue: Vec<ClientId>,
}

impl World {
    /// Whether the second lock is held by an atomic multi-lock call that is not working under it.
    pub(super) fn is_second_lock_unused(&self) -> bool {
        self.locks[1].holder.is_some_and(|(p, id)| {
            let caller = &self.processes[p].callers[id % MAX_CALLERS];
            caller.options.wants == Wants::Both && caller.phase != Phase::Holding
        })
    }

    /// The holder of the second lock at the read with this `number`. The model has too few callers for
    /// a series of wasted handoffs, so one unused grant stands in for it, with a new id at each read.
    pub(super) fn read_second_lock(&self, number: u32) -> Option<Holder> {
        self.locks[1].holder?;
        let id = if self.is_second_lock_unused() { number } else { 0 }.to_string();
        Some(Holder { id, owner: None, token: None, ttl_left: None, mode: LockMode::Exclusive })
    }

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
