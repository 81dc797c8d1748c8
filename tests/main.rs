//! The core tests that need no server and no real time. They form one binary, so that they are
//! linked once and long tests run in parallel with short ones.

mod core;
mod model;
mod simulation;
mod support;
