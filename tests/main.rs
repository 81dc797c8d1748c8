//! The tests of the core that need no server, on a clock that is paused or none, in one program: it is linked once, and
//! long tests run beside short ones.

mod support;

mod alone;
mod crowd;
mod deaths;
mod delivery;
mod extensions;
mod faults;
mod grants;
mod hold;
mod in_turn;
mod late;
mod leases;
mod line;
mod lining_up;
mod outages;
mod overlaps;
mod overload;
mod polling;
mod queue;
mod quorum;
mod quorum_simulation;
mod renewal;
mod revocation;
mod rows;
mod several;
mod shares;
mod simulation;
mod specification;
mod theft;
mod together;
mod version_2;
mod votes;
mod watches;
mod without_messages;
