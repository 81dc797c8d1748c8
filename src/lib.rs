//! A distributed lock on Redis: the core of the npm package `dist-lock`.
//!
//! # Layout
//!
//! A call travels down this list, and its answer comes back up.
//!
//! * [`node`](self) (feature `node`): the binding; converts types, carries completions, knows no rule
//! * [`registry`]: one [`Locker`] for all equal [`Settings`] in a process
//! * [`locker`]: the life of one call: try, wait or poll, give up; release, extend; and the renewal of
//!   locks that are held
//! * [`rules`]: who may ask for a lock, and when; what a call is told; what a holder may believe
//! * [`claim`]: the attempts of one acquire
//! * [`waiting`]: the waiters of this process in the store's queue; hands each grant to its waiter, and
//!   undoes what nobody took
//! * [`holds`]: the locks this process holds, which of them are renewed next, and whom to tell of an end
//! * [`schedule`]: when a call tries again and when it stops; [`patience`]: how long it bears trouble
//!   with the server
//! * [`lease`]: how long a holder may believe in its lock; [`clock`]: what that is measured with
//! * [`backend`]: the atomic steps, in Redis, in memory, or with a majority of several of these
//! * [`notice`]: what a program should know besides the answers to its calls
//! * [`key`], [`sharing`], [`error`], [`id`]: used by all of them
//!
//! The rules live between `locker` and `clock`. They know neither Redis nor Node.

// The future of a call contains those of all layers below it.
#![recursion_limit = "256"]

pub mod backend;
pub mod clock;
pub mod diagnostics;
pub mod error;
pub mod id;
mod id_hash;
pub mod key;
pub mod lease;
pub mod lock_mode;
pub mod locker;
pub mod retry;
mod task;
pub mod waiters;

#[cfg(feature = "node")]
mod node;

pub use backend::{Backend, Holder, Settings};
pub use error::{Cause, Error, Result};
pub use locker::{Acquire, Lock, Locker};
