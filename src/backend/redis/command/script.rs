//! The Lua scripts in `../lua`, and the commands that run them. A script executes a batch of
//! operations, each of which is one atomic decision.
//!
//! **The queue is one sorted set.** Waiters are scored by ticket, and metadata has negative scores.
//! One key instead of three saves two keys per operation, and the whole queue expires together. A
//! waiter's member contains everything that a grant has to write.
//!
//! **Frequent operations are cheap**, because a script blocks the server. `fast_path.lua` handles
//! them at the top of the script, before the other closures are created. Those for shares and for the
//! queue cost 85,000 instructions together, so they are created on first use. An uncontended share
//! creates those for shares. Any operation in `queue/` creates both, even for an exclusive lock.
//!
//! Average costs in Redis 7.0.15. Instructions are counted by callgrind, from reading the command to
//! writing the reply. Commands are those inside the script.
//!
//! | Operation                                      | Instructions | Commands |
//! | ---------------------------------------------- | -----------: | -------: |
//! | acquire and release in version 2, no token     |       60,000 |        5 |
//! | acquire and release, with a fencing token      |      106,000 |        7 |
//! | hand off and rejoin the queue, in one script   |      139,000 |      8.5 |
//! | join the queue and hand off, in two scripts    |      221,000 |     14.5 |
//! | the same across two processes, with a message  |      240,000 |     16.5 |
//! | heartbeat, once a second per waiting process   |      112,000 |        8 |
//!
//! Every fourth handoff takes two more commands, to check whether a barge window is due.
//!
//! An uncontended lock costs more than in version 2 because of the token (22,000 instructions: 7,000
//! for `TIME`, the rest for the counter), and two more keys and their arguments per script. A script
//! with nothing but the seven commands takes 101,000.

use std::borrow::Cow;
use std::sync::LazyLock;

use redis::Cmd;

use super::operation::Operation;
use crate::key;
use crate::key::Slot;

/// A script, and the SHA-1 under which Redis caches it.
struct Script {
    text: &'static str,
    sha: String,
}

impl Script {
    fn new(text: &'static str) -> Self {
        Script { text, sha: sha1_smol::Sha1::from(text).digest().to_string() }
    }
}

/// The full script: the fast path, shared helpers, the uncontended operations, the lazily created
/// operations for shared and for contended locks, and the batch loop. The order matters, because a Lua
/// function can only use the locals defined before it.
static FULL: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../lua/constants.lua"),
        include_str!("../lua/fast_path.lua"),
        include_str!("../lua/common.lua"),
        include_str!("../lua/lazy.lua"),
        include_str!("../lua/acquire.lua"),
        include_str!("../lua/release.lua"),
        include_str!("../lua/extend.lua"),
        include_str!("../lua/read.lua"),
        include_str!("../lua/multi.lua"),
        "create_share_ops = function()\n",
        include_str!("../lua/shares.lua"),
        include_str!("../lua/share_operations.lua"),
        "create_queue_ops = function()\nlocal ops = {}\n",
        include_str!("../lua/queue/queue.lua"),
        include_str!("../lua/queue/acquire.lua"),
        include_str!("../lua/queue/release.lua"),
        include_str!("../lua/queue/extend.lua"),
        include_str!("../lua/queue/cancel.lua"),
        include_str!("../lua/queue/heartbeat.lua"),
        include_str!("../lua/queue/steal.lua"),
        include_str!("../lua/queue/list.lua"),
        "return ops\nend\n",
        "return { take = take_uncontended_share, release = release_share }\nend\n",
        include_str!("../lua/batch.lua"),
    ))
});

/// The script for servers that cannot run the full one. It uses only the commands of version 2, and
/// only the lock keys.
static CLASSIC: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../lua/classic/acquire.lua"),
        include_str!("../lua/classic/release.lua"),
        include_str!("../lua/classic/extend.lua"),
        include_str!("../lua/classic/read.lua"),
        include_str!("../lua/classic/batch.lua"),
    ))
});

/// The script for a slot that is being migrated, which uses only the lock keys. It is rarely
/// needed, so it is not preloaded.
static MIGRATING: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../lua/constants.lua"),
        include_str!("../lua/common.lua"),
        include_str!("../lua/shares.lua"),
        include_str!("../lua/migrating.lua"),
    ))
});

/// Checks whether the server allows every command of the full script.
const PROBE: &str = concat!(include_str!("../lua/constants.lua"), include_str!("../lua/probe.lua"));

/// Returns the server's run id.
const SERVER_ID: &str = include_str!("../lua/server_id.lua");

/// Selects the script for a batch, and how it is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScriptOptions<'p> {
    /// Whether the server can run the full script.
    pub has_full_script: bool,
    /// Whether version 2 has used this server.
    pub has_version_2: bool,
    /// Whether scripts may run `PUBLISH`.
    pub can_publish: bool,
    /// Whether to send the script's text with `EVAL`, instead of its SHA-1 with `EVALSHA`.
    pub uses_eval: bool,
    /// The name of this process in queues.
    pub process: &'p str,
}

/// The maximum number of arguments of an operation on one lock: two keys, the length and name of
/// its run, and up to six values.
const MAX_ARGUMENTS: usize = 10;

/// The expected size of one operation's arguments in bytes. Long names exceed it.
const EXPECTED_BYTES: usize = 192;

/// The commands that preload the scripts.
pub fn load() -> [Cmd; 2] {
    [&FULL, &CLASSIC].map(|script| {
        let mut command = redis::cmd("SCRIPT");
        command.arg("LOAD").arg(script.text);
        command
    })
}

/// The command that checks whether the server has cached the scripts of [`load`].
pub fn are_loaded() -> Cmd {
    let mut command = redis::cmd("SCRIPT");
    command.arg("EXISTS").arg(&FULL.sha).arg(&CLASSIC.sha);
    command
}

/// The capability probe, which uses a queue private to `process`. In a Cluster, `slot` must belong
/// to the probed node.
pub fn probe(process: &str, slot: Option<Slot>) -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg(PROBE).arg(2).arg(&*fence(slot)).arg(key::probe_key(slot, process)).arg(process);
    command
}

/// The command that returns the run id of the server that owns the key of [`probe`]. A replica
/// rejects it. Inside a script, `INFO` reaches the server itself, even if a proxy intercepts that
/// command or disconnects on it.
pub fn server_id(process: &str, slot: Option<Slot>) -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg(SERVER_ID).arg(1).arg(key::probe_key(slot, process));
    command
}

/// A command that always fails and has no effect: `EVALSHA` of an unknown script.
pub fn no_op() -> Cmd {
    let mut command = redis::cmd("EVALSHA");
    command.arg("0".repeat(40)).arg(0);
    command
}

/// The key of the fencing counter. In a Cluster, each slot has its own.
fn fence(slot: Option<Slot>) -> Cow<'static, str> {
    slot.map_or(Cow::Borrowed(key::FENCE), |slot| Cow::Owned(key::fence(slot)))
}

/// The SHA-1 of version 2's acquire script.
const VERSION_2_SHA: &str = "68c369c9caadc07bd3c92dfbf3f41b7c6d2b035d";

/// The command that checks whether version 2 has used this server.
pub fn detect_version_2() -> Cmd {
    let mut command = redis::cmd("SCRIPT");
    command.arg("EXISTS").arg(VERSION_2_SHA);
    command
}

/// The Pub/Sub channel of a process. It must match `CHANNEL_PREFIX` in `lua/constants.lua`.
pub fn channel(process: &str) -> String {
    format!("dist-lock:process:{process}")
}

/// The command that counts the subscribers to this process's channel. If the process is subscribed
/// and the count is zero, the subscription is on another server: a former primary keeps its
/// connections, but no longer publishes grants. In a Cluster, the count comes from the node that
/// owns `slot`.
pub fn count_subscribers(process: &str, slot: Option<Slot>) -> Cmd {
    match slot {
        None => {
            let mut publish = redis::cmd("PUBLISH");
            publish.arg(channel(process)).arg("");
            publish
        }
        Some(slot) => {
            let mut publish = redis::cmd("EVAL");
            publish.arg("return redis.call('PUBLISH', ARGV[1], '')");
            publish.arg(1).arg(key::probe_key(Some(slot), process)).arg(channel(process));
            publish
        }
    }
}

/// The command that reads the holder of a key. It needs no more ACL permissions than version 2.
pub fn read_holder(key: &str) -> Cmd {
    let mut command = redis::cmd("HMGET");
    command.arg(key).arg("id").arg("owner");
    command
}

/// The error code of an operation that needs the full script, or needs `PUBLISH`, where that is
/// unavailable.
pub const UNSUPPORTED: &str = "UNSUPPORTED";

/// The error code with which a script that has reached its work limit defers a read to the next
/// one.
pub const DEFERRED: &str = "DEFERRED";

/// One `SCAN` call for the keys that start with `prefix`.
pub fn scan(cursor: &[u8], prefix: &str, count: usize) -> Cmd {
    let mut command = redis::cmd("SCAN");
    command.arg(cursor).arg("MATCH").arg(format!("{}*", escape(prefix))).arg("COUNT").arg(count);
    command
}

/// Escapes the glob characters in `text`.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if matches!(character, '*' | '?' | '[' | ']' | '\\') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// The command that executes `operations`. In a Cluster, they must all have the same route.
pub fn command<'s>(
    operations: impl Iterator<Item = &'s Operation>,
    ScriptOptions {
        has_full_script,
        has_version_2,
        can_publish,
        uses_eval,
        process,
    }: ScriptOptions<'_>,
) -> Cmd {
    let operations: Vec<_> = operations.collect();
    let route = operations.first().and_then(|operation| operation.route);
    let is_migrating = has_full_script && route.is_some_and(|route| route.is_migrating);
    let script = match has_full_script {
        true if is_migrating => &MIGRATING,
        true => &FULL,
        false => &CLASSIC,
    };
    let name = if uses_eval { script.text } else { &script.sha };
    let size = name.len() + EXPECTED_BYTES * operations.len();
    let mut command = Cmd::with_capacity(6 + MAX_ARGUMENTS * operations.len(), size);
    command.arg(if uses_eval { "EVAL" } else { "EVALSHA" }).arg(name);
    if has_full_script && !is_migrating {
        let keys = || operations.iter().flat_map(|operation| operation.keys());
        let slot = route.map(|route| route.slot);
        // During a slot migration, the script would fail halfway, at the first command on a key
        // that it has deleted. A key that never exists makes the node reject the whole script
        // instead (see `cluster/migrating.rs`).
        let missing = slot.map(|slot| key::probe_key(Some(slot), ""));
        command.arg(1 + 2 * keys().count() + missing.iter().count()).arg(&*fence(slot));
        for key in keys() {
            command.arg(&**key).arg(key::queue(key));
        }
        command.arg(missing).arg(process);
        if has_version_2 {
            command.arg("version-2");
        }
        if !can_publish {
            command.arg("no-publish");
        }
        for run in operations.chunk_by(|one, next| one.shares_header_with(next)) {
            if let Some(first) = run.first() {
                first.write_header_to(run.len(), &mut command);
            }
            run.iter().for_each(|operation| operation.write_to(&mut command));
        }
    } else {
        command.arg(operations.len());
        for operation in &operations {
            command.arg(&*operation.key);
        }
        for operation in &operations {
            operation.write_classic_to(&mut command);
        }
        command.arg(is_migrating.then_some(process));
    }
    command
}
