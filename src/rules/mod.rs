//! The rules as plain data: what happened goes in, what to do comes out. There is no future, clock,
//! socket or mutex in here, so a test can go through every order of events.

pub mod beat;
pub mod call;
pub mod delivery;
pub mod ends;
pub mod hold;
pub mod leaving;
pub mod line;
pub mod queue;
pub mod several;
pub mod sight;
pub mod standing;
pub mod verdict;
