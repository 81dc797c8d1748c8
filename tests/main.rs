//! The tests of the core that need no server, on a clock that is paused or none, in one program: it is linked once, and
//! long tests run beside short ones.

mod core;
mod model;
mod simulation;
mod support;
