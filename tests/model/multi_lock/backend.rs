//! The store of the small world: two locks, each with its queue.

use super::{Answer, Key, Step, Who, World};
use dist_lock::waiters::local_queue::RequestKind;

/// One lock in the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Lock {
    pub holder: Option<Who>,
    pub queue: Vec<Who>,
}

impl World {
    /// The store.
    pub(super) fn carry_out(&mut self, p: usize, step: &Step) -> Answer {
        match *step {
            Step::Acquire(key, id, question) => {
                let (me, queues) = ((p, id), question == RequestKind::JoinQueue);
                let Lock { holder, queue } = &mut self.locks[key];
                if *holder == Some(me) {
                    return Answer::Held;
                }
                if queues && !queue.contains(&me) {
                    queue.push(me);
                }
                if holder.is_some() || queue.first().is_some_and(|first| *first != me) {
                    let ticket = queue.iter().position(|other| *other == me).unwrap_or_default();
                    return if queues { Answer::Queued(ticket as u64) } else { Answer::Taken(key) };
                }
                queue.retain(|other| *other != me);
                *holder = Some(me);
                Answer::Held
            }
            Step::All(ids) => {
                let is_free = |(key, id): (Key, &usize)| {
                    let Lock { holder, queue } = &self.locks[key];
                    *holder == Some((p, *id)) || (holder.is_none() && queue.is_empty())
                };
                if let Some(taken) = ids.iter().enumerate().position(|one| !is_free(one)) {
                    return Answer::Taken(taken);
                }
                self.locks.iter_mut().zip(ids).for_each(|(lock, id)| lock.holder = Some((p, id)));
                Answer::Held
            }
            Step::Beat(key, first) => {
                let Lock { holder, queue } = &self.locks[key];
                let ours = holder.filter(|(process, _)| *process == p).map(|(_, id)| id);
                Answer::Sees(ours, holder.iter().chain(queue).any(|one| *one == (p, first)))
            }
            Step::Release(key, id) | Step::Abandon(key, id) => {
                let Lock { holder, queue } = &mut self.locks[key];
                queue.retain(|other| *other != (p, id));
                holder.take_if(|holder| *holder == (p, id));
                if holder.is_none() && !queue.is_empty() {
                    let next = queue.remove(0);
                    *holder = Some(next);
                    self.processes[next.0].messages.push((key, next.1));
                }
                Answer::Done
            }
        }
    }
}
