//! The numbers that Rust and JavaScript exchange. They are defined only here: JavaScript reads them
//! once, through `NativeEngine.protocol()`.

use std::collections::HashMap;

use napi_derive::napi;

use crate::lease::table::{End, Expiry, State};

/// Defines [`Slots`], whose fields are stored in the order of their declaration.
macro_rules! slots {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The numbers of one submitted call, which `lib/binding/submission-queue.js` writes. A call
        /// leaves the slots that it does not use unchanged. Durations are in milliseconds, and a limit
        /// may be infinite.
        #[napi(object)]
        pub struct Slots {
            $($(#[$doc])* pub $name: f64,)*
        }

        /// The number of [`Slots`].
        pub const SUBMISSION_FIELDS: usize = [$(stringify!($name)),*].len();

        impl From<&[f64; SUBMISSION_FIELDS]> for Slots {
            fn from(&[$($name),*]: &[f64; SUBMISSION_FIELDS]) -> Self {
                Slots { $($name),* }
            }
        }
    };
}

slots! {
    /// The number that JavaScript gave the call.
    call,
    /// An [`operation`] number.
    operation,
    /// The number of the locker that executes the call.
    locker,
    /// The length of the key, in UTF-16 units.
    key_length,
    /// The length of the second string: the owner or the lock id.
    other_length,
    /// The TTL of an acquire or an extension. The remaining slots belong to an acquire.
    ttl,
    /// The number of the calling manager.
    manager,
    /// The number of permits; 0 for shared, −1 for exclusive, −2 for exclusive with `steal`.
    lock_mode,
    /// The length of a third string, the id to adopt; 0 if there is no such string.
    adopt_length,
    /// 1 for a scoped lock, whose id only its own thread ever has; otherwise 0.
    is_scoped,
    /// 1 if the lock is renewed; otherwise 0.
    auto_extend,
    /// 1 if another number of permits makes the lock busy; otherwise 0.
    mixed_permits,
    retry_delay,
    max_retries,
    timeout,
    min_hold,
    max_hold,
    max_stall,
}

impl Slots {
    /// The index of each slot.
    pub fn indexes() -> Self {
        Slots::from(&std::array::from_fn(|index| index as f64))
    }

    /// The slots of each call in a batch.
    pub fn read_all(numbers: &[f64]) -> impl ExactSizeIterator<Item = Slots> {
        numbers.as_chunks().0.iter().map(Slots::from)
    }
}

/// Fields before the completions of a batch: their count, and how many more are queued.
pub const BATCH_HEADER_FIELDS: usize = 2;

/// Fields per completion: the call number, the outcome, four values, and the lengths of four strings
/// in UTF-16 units (−1 for an absent string). `lib/binding/engine.js` reads them.
pub const COMPLETION_FIELDS: usize = 10;

/// Defines a module of constants, and a table `ALL` of their names and values.
macro_rules! codes {
    ($(#[$doc:meta])* mod $module:ident { $($name:ident = $value:literal,)* }) => {
        $(#[$doc])*
        pub mod $module {
            $(pub const $name: u8 = $value;)*
            pub(super) const ALL: &[(&str, u8)] = &[$((stringify!($name), $name)),*];
        }
    };
}

codes! {
    /// What a submitted call does.
    mod operation {
        ACQUIRE = 1,
        RELEASE = 2,
        EXTEND = 3,
        READ = 4,
        MODE = 5,
        DESCRIBE = 6,
        FORCE_RELEASE = 7,
        QUERY = 8,
        ACQUIRE_ALL = 9,
        RELEASE_UNUSED = 10,
        LIST = 11,
        ACQUIRE_SEQUENTIALLY = 12,
        AWAIT_ROLLBACKS = 13,
        EXTEND_BY_ID = 14,
        CLIENT_LIST = 20,
        REVOKE_HOLDER = 21,
        PROBE_SCAN = 22,
    }
}

codes! {
    /// What a completion reports. Only the outcomes below `FIRST_NOTIFICATION` complete a call.
    mod outcome {
        GRANTED = 1,
        NO = 2,
        YES = 3,
        HELD = 4,
        FREE = 5,
        CANCELLED = 6,
        FAILED = 7,
        MODE = 8,
        TEXT = 9,
        EXPIRED = 10,
        FIRST_NOTIFICATION = 11,
        PROVIDER_REQUEST = 11,
        ENDED = 12,
        WARNING = 13,
        EVENT = 14,
        PART = 15,
        DEBUG = 16,
    }
}

/// The states of a lease with their names in JavaScript. The index is the number.
const STATES: [(State, &str); 5] = [
    (State::Held, "held"),
    (State::Suspect, "suspect"),
    (State::Lost, "lost"),
    (State::Released, "released"),
    (State::Unknown, "unknown"),
];

/// The ways in which a lease ends, with their names in JavaScript. The index is the number.
const ENDS: [(End, &str); 6] = [
    (End::Released, "released"),
    (End::Revoked, "gone"),
    (End::Expired(Expiry::Ttl), "over"),
    (End::Expired(Expiry::MaxHold), "maxHold"),
    (End::Expired(Expiry::MaxStall), "maxStall"),
    (End::Expired(Expiry::DuringRelease), "duringRelease"),
];

/// The number of a state: its index in [`Protocol::states`].
pub fn state_code(state: State) -> u32 {
    index_of(&STATES, state)
}

/// The number of an end: its index in [`Protocol::ends`].
pub fn end_code(end: End) -> u32 {
    index_of(&ENDS, end)
}

fn index_of<T: PartialEq>(table: &[(T, &str)], value: T) -> u32 {
    table.iter().position(|(one, _)| *one == value).expect("every variant is listed") as u32
}

/// The definitions of this module, for JavaScript.
#[napi(object)]
pub struct Protocol {
    /// The index of each slot of a submitted call.
    pub slots: Slots,
    /// [`BATCH_HEADER_FIELDS`].
    pub batch_header_fields: u32,
    /// [`COMPLETION_FIELDS`].
    pub completion_fields: u32,
    /// The [`operation`] numbers, by name.
    pub operations: HashMap<String, u32>,
    /// The [`outcome`] numbers, by name.
    pub outcomes: HashMap<String, u32>,
    /// The names of the lease states, by number.
    pub states: Vec<String>,
    /// The names of the ways in which a lease ends, by number.
    pub ends: Vec<String>,
}

impl Default for Protocol {
    fn default() -> Self {
        let by_name = |codes: &[(&str, u8)]| {
            codes.iter().map(|&(name, code)| (name.to_owned(), u32::from(code))).collect()
        };
        Protocol {
            slots: Slots::indexes(),
            batch_header_fields: BATCH_HEADER_FIELDS as u32,
            completion_fields: COMPLETION_FIELDS as u32,
            operations: by_name(operation::ALL),
            outcomes: by_name(outcome::ALL),
            states: STATES.map(|(_, name)| name.to_owned()).into(),
            ends: ENDS.map(|(_, name)| name.to_owned()).into(),
        }
    }
}
