//! Operations as Redis commands: encoding, batching, scripts and the decoding of replies.

pub mod batch;
pub mod error_reply;
pub mod operation;
pub mod pending;
pub mod proxy;
pub mod replication;
pub mod reply;
pub mod script;
