//! The mailbox of one JavaScript environment: what its calls come to, until JavaScript takes it.
//!
//! **A cancelled call completes once.** Cancelling and completing take the same lock, so when a grant
//! crosses a cancellation, one of them sees the other, and the grant goes straight back. A grant that
//! JavaScript has drained but not yet processed is released by JavaScript.
//!
//! **A grant is drained or withdrawn, never both.** That is decided under the same lock, by [`Delivery`].

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use napi::Status;
use napi::bindgen_prelude::Env;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use super::outcome::{Completion, Outcome};
use super::runtime;
use crate::backend::redis::handshake::credentials::{Login, Shown};
use crate::diagnostics;
use crate::diagnostics::{DiagnosticsSink, Event, Warning};
use crate::error::{Cause, Error, Result};
use crate::lease::table::End;
use crate::locker::delivery::Delivery;
use crate::task::lock;

/// The time before the watchdog's first check; shorter than any grace period.
const WATCHDOG_DELAY: Duration = Duration::from_secs(1);

/// Wakes the environment's event loop.
pub type Waker = ThreadsafeFunction<(), (), (), Status, false>;

/// The mailbox of one JavaScript environment.
pub struct CompletionQueue {
    waker: Waker,
    /// Dangling once the environment has ended.
    alive: Weak<()>,
    contents: Mutex<Contents>,
    /// How many calls JavaScript waits for; while there are any, the process stays alive.
    pending: AtomicU32,
    /// Notified when an environment that was closed has no calls left.
    quiet: Notify,
}

#[derive(Default)]
struct Contents {
    closed: bool,
    /// JavaScript is about to drain it, and need not be woken.
    is_watched: bool,
    full: VecDeque<Completion>,
    /// The serial number of the first of them, and by call that of its last end: thousands may be cancelled in one go.
    first: u32,
    ends: Vec<u32>,
    /// Calls that were cancelled and have not ended yet.
    cancelled: HashSet<u32>,
    /// Requests for credentials that JavaScript has not answered.
    asked: HashMap<u32, oneshot::Sender<Result<Option<Login>>>>,
    next_request: u32,
    delivery: Delivery,
    /// Whether the task that withdraws overdue grants is running.
    has_watchdog: bool,
}

impl Contents {
    fn add(&mut self, completion: Completion) {
        if completion.is_urgent() {
            self.first = self.first.wrapping_sub(1);
            return self.full.insert(self.full.partition_point(Completion::is_urgent), completion);
        }
        if completion.outcome.is_end_of_call() {
            let call = completion.call as usize;
            self.ends.resize(self.ends.len().max(call + 1), 0);
            self.ends[call] = self.first.wrapping_add(self.full.len() as u32);
        }
        self.full.push_back(completion);
    }

    /// The completion with which a call has ended, if that is here.
    fn end_of(&mut self, call: u32) -> Option<&mut Completion> {
        let at = self.ends.get(call as usize)?.wrapping_sub(self.first);
        let found = self.full.get_mut(at as usize)?;
        (found.call == call && found.outcome.is_end_of_call()).then_some(found)
    }
}

impl CompletionQueue {
    /// A mailbox whose environment `waker` wakes. The waker alone does not keep its event loop alive.
    pub fn new(env: &Env, waker: Waker, alive: Weak<()>) -> Arc<Self> {
        let mailbox = CompletionQueue {
            waker,
            alive,
            contents: Mutex::default(),
            pending: AtomicU32::new(0),
            quiet: Notify::new(),
        };
        mailbox.keep_alive(env, false);
        let mailbox = Arc::new(mailbox);
        let listener: Weak<Self> = Arc::downgrade(&mailbox);
        diagnostics::listen(listener);
        mailbox
    }

    /// Tells JavaScript that the lock it watches under `number` has ended.
    pub fn ended(self: &Arc<Self>, number: u32, end: End) {
        let completion = Completion { call: number, outcome: Outcome::Ended(end) };
        self.post(lock(&self.contents), completion);
    }

    /// JavaScript waits for the completions of `count` more calls.
    pub fn expect(&self, env: &Env, count: u32) {
        if self.pending.fetch_add(count, Ordering::Relaxed) == 0 {
            self.keep_alive(env, true);
        }
    }

    /// JavaScript has the completions of `count` calls, for which it waited.
    pub fn answered(&self, env: &Env, count: u32) {
        if count > 0 && self.pending.fetch_sub(count, Ordering::Relaxed) == count {
            self.keep_alive(env, false);
        }
    }

    /// Ends a call. It completes with [`Outcome::Cancelled`] or, if it had ended already, as it
    /// did, except that a lock goes straight back. Returns `false` if it is still under way, and has to be
    /// ended.
    pub fn cancel(&self, call: u32) -> bool {
        let mut mailbox = lock(&self.contents);
        let Some(completion) = mailbox.end_of(call) else {
            mailbox.cancelled.insert(call);
            return false;
        };
        if matches!(completion.outcome, Outcome::Granted(_) | Outcome::Withdrawn(_)) {
            std::mem::replace(&mut completion.outcome, Outcome::Cancelled).give_back();
            mailbox.delivery.cancel(call);
        }
        true
    }

    /// Takes out up to `most` completions. Nobody has to wait while they are written. If there are as many,
    /// JavaScript drains again.
    pub fn take(&self, most: usize) -> VecDeque<Completion> {
        let mut mailbox = lock(&self.contents);
        let next: VecDeque<Completion> = if mailbox.full.len() <= most {
            // A burst must not keep its memory.
            std::mem::take(&mut mailbox.full)
        } else {
            mailbox.full.drain(..most).collect()
        };
        mailbox.first = mailbox.first.wrapping_add(next.len() as u32);
        mailbox.is_watched = next.len() == most;
        let grants = next.iter().filter(|completion| completion.outcome.is_contended_grant());
        mailbox.delivery.drained(grants.map(|completion| completion.call), Instant::now());
        next
    }

    /// Takes nothing from now on: a lock that is acquired would belong to nobody.
    pub fn shut(&self) {
        lock(&self.contents).closed = true;
    }

    /// Gives back what nobody will take any more.
    pub fn empty(&self) {
        let mut mailbox = lock(&self.contents);
        mailbox.asked.clear();
        for completion in mailbox.full.drain(..) {
            self.discard(completion);
        }
    }

    /// Takes a completion that comes after the end.
    fn discard(&self, completion: Completion) {
        let is_end = completion.outcome.is_end_of_call();
        completion.outcome.give_back();
        if is_end && self.pending.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.quiet.notify_waiters();
        }
    }

    /// Waits until an environment that was closed has no calls left.
    pub async fn until_quiet(&self) {
        let quiet = self.quiet.notified();
        if self.pending.load(Ordering::SeqCst) > 0 {
            quiet.await;
        }
    }

    /// Whether an acquire was cancelled, or its environment has ended.
    pub fn is_acquire_cancelled(&self, call: u32) -> bool {
        let mailbox = lock(&self.contents);
        mailbox.closed || mailbox.cancelled.contains(&call)
    }

    /// Asks a function of JavaScript: for credentials, or about what a server has shown.
    pub async fn ask(
        self: &Arc<Self>,
        provider: u32,
        shown: Option<Shown>,
    ) -> Result<Option<Login>> {
        let gone = || Error::Unreachable(Cause::new("the thread that owns the callback has ended"));
        self.request(provider, shown).await.unwrap_or_else(|_| Err(gone()))
    }

    fn request(
        self: &Arc<Self>,
        provider: u32,
        shown: Option<Shown>,
    ) -> oneshot::Receiver<Result<Option<Login>>> {
        let (answer, answered) = oneshot::channel();
        let mut mailbox = lock(&self.contents);
        let request = mailbox.next_request;
        mailbox.next_request = request.wrapping_add(1);
        mailbox.asked.insert(request, answer);
        self.post(mailbox, Completion { call: request, outcome: Outcome::Ask { provider, shown } });
        answered
    }

    /// JavaScript's answer.
    pub fn answer(&self, request: u32, login: Result<Option<Login>>) {
        if let Some(answer) = lock(&self.contents).asked.remove(&request) {
            // The caller may have given up.
            let _ = answer.send(login);
        }
    }

    /// Notes how a call ended, for JavaScript to hear of.
    pub fn complete(self: &Arc<Self>, call: u32, outcome: Outcome) {
        if let Outcome::Granted(grant) = &outcome {
            // Done here, on the tokio thread, so that it costs the JavaScript thread nothing.
            grant.retain_for(&self.alive);
        }
        let mut mailbox = lock(&self.contents);
        let mut outcome = if mailbox.cancelled.remove(&call) {
            outcome.give_back();
            Outcome::Cancelled
        } else {
            outcome
        };
        if outcome.is_contended_grant() {
            if !mailbox.delivery.post(call, Instant::now()) {
                outcome.withdraw();
            } else if !std::mem::replace(&mut mailbox.has_watchdog, true) {
                runtime::spawn(CompletionQueue::watchdog(Arc::downgrade(self)));
            }
        }
        self.post(mailbox, Completion { call, outcome });
    }

    /// Withdraws overdue grants for as long as any grant is undrained.
    async fn watchdog(mailbox: Weak<Self>) {
        // Checking at once would mostly find the grant drained, and a new task would start for the next one.
        let mut next_check = Some(Instant::now() + WATCHDOG_DELAY);
        while let Some(time) = next_check {
            sleep_until(time).await;
            next_check = mailbox.upgrade().and_then(|mailbox| mailbox.withdraw_overdue());
        }
    }

    /// Returns the time of the next check, if one is needed.
    fn withdraw_overdue(&self) -> Option<Instant> {
        let (mut mailbox, now) = (lock(&self.contents), Instant::now());
        for call in mailbox.delivery.withdraw_overdue(now) {
            // Still under the lock, so that the rollback is registered before the call can be retried.
            if let Some(completion) = mailbox.end_of(call) {
                completion.outcome.withdraw();
            }
        }
        let next_check = mailbox.delivery.next_check(now);
        mailbox.has_watchdog = next_check.is_some();
        next_check
    }

    /// Hands JavaScript a part of a long answer.
    pub fn tell(self: &Arc<Self>, call: u32, part: String) {
        self.post(lock(&self.contents), Completion { call, outcome: Outcome::Part(part) });
    }

    /// Puts a completion into the mailbox and wakes JavaScript if it was empty.
    fn post(self: &Arc<Self>, mut mailbox: MutexGuard<'_, Contents>, completion: Completion) {
        if mailbox.closed {
            return self.discard(completion);
        }
        mailbox.add(completion);
        let was_empty = mailbox.full.len() == 1 && !mailbox.is_watched;
        // Waking takes a while; JavaScript must not wait for it.
        drop(mailbox);
        if !was_empty {
            return;
        }
        let mailbox = self.clone();
        let wake = move || {
            mailbox.waker.call((), ThreadsafeFunctionCallMode::NonBlocking);
        };
        match runtime::handle() {
            // This runs after what is ready now, so that all answers of one read cause a single
            // wake-up.
            Some(runtime) => drop(runtime.spawn(async move { wake() })),
            None => wake(),
        }
    }

    fn keep_alive(&self, env: &Env, alive: bool) {
        let waker = self.waker.raw();
        // SAFETY: this runs on the environment's own thread while the environment lives, and
        // the waker was made in it and is not released before it ends.
        unsafe {
            if alive {
                napi::sys::napi_ref_threadsafe_function(env.raw(), waker)
            } else {
                napi::sys::napi_unref_threadsafe_function(env.raw(), waker)
            };
        }
    }
}

/// Warnings and events reach JavaScript through the same queue, although they complete no call.
impl DiagnosticsSink for CompletionQueue {
    fn warning(self: Arc<Self>, notice: &Warning) -> bool {
        let mailbox = lock(&self.contents);
        let is_open = !mailbox.closed;
        let outcome = Outcome::Notice(notice.clone());
        self.post(mailbox, Completion { call: 0, outcome });
        is_open
    }

    fn event(self: Arc<Self>, event: &Event) {
        let outcome = Outcome::Event(event.clone());
        self.post(lock(&self.contents), Completion { call: 0, outcome });
    }
}
