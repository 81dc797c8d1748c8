//! The calls of one environment that are under way, and the thread that goes on with each.
//!
//! **A call has no thread of its own.** It is polled where it begins, and then wherever it is woken: on the
//! thread of its JavaScript if a reply does that which this thread hands out, and on the tokio thread
//! otherwise. So a reply to a lone call over a direct link ends it without a change of threads, and a waiter
//! is handed the lock in the same way if a release of its own thread says so. Whatever else there is to do (a
//! message, a deadline, its turn in a line) is done by the tokio thread, which a blocked event loop does not
//! stop. The futures are the same on both ways, so no rule exists twice.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use tokio::sync::Notify;
use tokio::task::yield_now;

use super::completion::Outcome;
use super::mailbox::Mailbox;
use crate::backend::redis::direct;
use crate::error::{Cause, Error};
use crate::mutex::lock;

/// What is left to do of a call.
pub type Task = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// After so many calls, others have a turn on the tokio thread.
const MOST_TOGETHER: usize = 256;

thread_local! {
    /// The calls woken by the replies that are being handed out on this thread.
    static ANSWERED: RefCell<Option<Answered>> = const { RefCell::new(None) };
}

/// The calls that were woken otherwise.
static WOKEN: Mutex<Vec<Arc<Call>>> = Mutex::new(Vec::new());

/// Notified when the first of them is there.
static ARE_WOKEN: Notify = Notify::const_new();

struct Answered {
    calls: *const Calls,
    woken: VecDeque<Arc<Call>>,
}

/// The calls of one environment that are under way.
pub struct Calls {
    /// Where their outcomes go.
    pub mailbox: Arc<Mailbox>,
    /// The thread of its JavaScript.
    thread: ThreadId,
    /// JavaScript gives out the same small numbers again and again.
    by_number: Mutex<Vec<Option<Arc<Call>>>>,
}

struct Call {
    number: u32,
    is_acquire: bool,
    calls: Arc<Calls>,
    phase: Mutex<Phase>,
}

/// Where a call is.
enum Phase {
    /// It waits until it is woken.
    Rests(Task),
    /// A thread polls it; `again` if it was woken or ended meanwhile.
    IsPolled { again: bool },
    /// Nowhere.
    HasEnded,
}

impl Calls {
    /// No calls yet; what they come to goes into this `mailbox`.
    pub fn new(mailbox: Arc<Mailbox>) -> Self {
        Calls { mailbox, thread: thread::current().id(), by_number: Mutex::default() }
    }

    /// Begins a call on this thread, unless it would acquire a lock that nobody waits for any more.
    pub fn begin(self: &Arc<Self>, number: u32, is_acquire: bool, task: Task) {
        let call = self.add(number, is_acquire, task);
        // Whoever cancels it from now on finds it.
        if is_acquire && call.is_cancelled() {
            call.end();
        } else {
            call.poll();
        }
    }

    /// Has the tokio thread begin an acquire.
    pub fn begin_elsewhere(self: &Arc<Self>, number: u32, task: Task) {
        self.add(number, true, task).wake();
    }

    fn add(self: &Arc<Self>, number: u32, is_acquire: bool, task: Task) -> Arc<Call> {
        let phase = Mutex::new(Phase::Rests(task));
        let call = Arc::new(Call { number, is_acquire, calls: self.clone(), phase });
        let mut by_number = self.by_number();
        let index = number as usize;
        if by_number.len() <= index {
            by_number.resize(index + 1, None);
        }
        by_number[index] = Some(call.clone());
        call
    }

    /// Hands out replies with `receive`, and then goes on with the calls that they woke.
    pub fn answer(&self, receive: impl FnOnce()) {
        ANSWERED.set(Some(Answered { calls: self, woken: VecDeque::new() }));
        let _reset = Reset;
        receive();
        while let Some(call) = next_answered() {
            call.poll();
        }
    }

    /// Ends a call that was cancelled. What it asked for is undone in the background. Returns `false` if another
    /// thread is about to begin it or goes on with it, and will end it.
    pub fn end(&self, number: u32) -> bool {
        let call = self.by_number().get(number as usize).cloned();
        call.flatten().is_some_and(|call| call.end())
    }

    /// The environment has ended. A release or an extension may still do its work, but an acquired lock would
    /// belong to nobody.
    pub fn close(&self) {
        let all: Vec<_> = self.by_number().iter().flatten().cloned().collect();
        for call in all.iter().filter(|call| call.is_acquire) {
            call.end();
        }
    }

    fn by_number(&self) -> MutexGuard<'_, Vec<Option<Arc<Call>>>> {
        lock(&self.by_number)
    }
}

/// Goes on with the calls that are woken, for as long as this is polled.
pub async fn go_on() {
    let mut together = 0;
    loop {
        ARE_WOKEN.notified().await;
        let woken = std::mem::take(&mut *lock(&WOKEN));
        for call in woken {
            call.poll();
            // Other threads may wake them faster than this goes on with them.
            together = (together + 1) % MOST_TOGETHER;
            if together == 0 {
                yield_now().await;
            }
        }
    }
}

fn next_answered() -> Option<Arc<Call>> {
    ANSWERED.with_borrow_mut(|answered| answered.as_mut()?.woken.pop_front())
}

/// Ends the handing out, even after a panic, so that no call that was woken is forgotten.
struct Reset;

impl Drop for Reset {
    fn drop(&mut self) {
        let left = ANSWERED.take().map(|answered| answered.woken).unwrap_or_default();
        left.into_iter().for_each(Wake::wake);
    }
}

impl Call {
    fn poll(self: &Arc<Self>) {
        let Some(mut task) = self.take() else { return };
        let waker = Waker::from(self.clone());
        let mut context = Context::from_waker(&waker);
        // A panic must not take other calls with it.
        let poll = AssertUnwindSafe(move || match task.as_mut().poll(&mut context) {
            Poll::Ready(outcome) => Ok(outcome),
            Poll::Pending => Err(task),
        });
        let polled = direct::poll_for(self.calls.thread, || catch_unwind(poll));
        match polled {
            Ok(Ok(outcome)) => self.complete(outcome),
            Ok(Err(task)) => self.rest(task),
            Err(_) => {
                let cause = Cause::new("a bug in dist-lock");
                self.complete(Outcome::Failed(Error::Unknown(cause)));
            }
        }
    }

    fn rest(self: &Arc<Self>, task: Task) {
        let mut phase = self.phase();
        let again = matches!(*phase, Phase::IsPolled { again: true });
        if again && self.is_cancelled() {
            drop(phase);
            return self.cancel(task);
        }
        *phase = Phase::Rests(task);
        drop(phase);
        if again {
            self.clone().wake();
        }
    }

    /// Returns `false` if another thread polls the call. If it was cancelled, that thread ends it.
    fn end(&self) -> bool {
        let Some(task) = self.take() else { return false };
        self.cancel(task);
        true
    }

    fn cancel(&self, task: Task) {
        drop(task);
        self.complete(Outcome::Cancelled);
    }

    /// Whether nobody waits for it any more.
    fn is_cancelled(&self) -> bool {
        self.calls.mailbox.is_cancelled(self.number, self.is_acquire)
    }

    fn complete(&self, outcome: Outcome) {
        *self.phase() = Phase::HasEnded;
        self.calls.by_number()[self.number as usize] = None;
        // From here on, another call may have this number.
        self.calls.mailbox.complete(self.number, outcome);
    }

    /// Takes what is left to do, if no other thread has it.
    fn take(&self) -> Option<Task> {
        let mut phase = self.phase();
        let (next, task) = match std::mem::replace(&mut *phase, Phase::HasEnded) {
            Phase::Rests(task) => (Phase::IsPolled { again: false }, Some(task)),
            Phase::IsPolled { .. } => (Phase::IsPolled { again: true }, None),
            Phase::HasEnded => (Phase::HasEnded, None),
        };
        *phase = next;
        task
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        lock(&self.phase)
    }
}

impl Wake for Call {
    fn wake(self: Arc<Self>) {
        let left = ANSWERED.with_borrow_mut(|answered| match answered {
            Some(answered) if answered.calls == Arc::as_ptr(&self.calls) => {
                answered.woken.push_back(self);
                None
            }
            _ => Some(self),
        });
        if let Some(call) = left {
            let mut woken = lock(&WOKEN);
            woken.push(call);
            if woken.len() == 1 {
                ARE_WOKEN.notify_one();
            }
        }
    }
}
