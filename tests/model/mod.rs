//! Model checks: every interleaving of events in small models, with and without each rule.

mod acquire;
mod delivery;
mod lease;
mod multi_lock;
