//! The Lua that makes the decisions: scripts that carry out a batch of steps.
//!
//! **The queue is one sorted set**: waiters by ticket, and notes with scores below zero. With one
//! key beside the lock's instead of three, a step has two keys fewer, and everything about a lock's
//! queue expires together. A waiter's member contains all that a grant needs to write.
//!
//! **What is done often costs little**, because Redis carries out one script at a time, whoever waits.
//! The usual scripts are carried out at the top of the text (`fast_path.lua`), before the functions are created
//! that only others need. Everything else goes on below. There, the functions for the queue are created only
//! when somebody waits, since that alone takes 85,000 instructions.
//!
//! Measured in Redis 7.0.15, as the instructions that callgrind counts from reading a command to writing
//! the reply, and the commands within a script, on average:
//!
//! | what                                                                   | instructions | commands |
//! | ---------------------------------------------------------------------- | -----------: | -------: |
//! | version 2 takes a lock and lets go of it; it has no tokens              |       60,000 |        5 |
//! | the same with a token                                                  |      106,000 |        7 |
//! | a caller hands the lock on and joins the queue again, in one script     |      129,000 |      8.5 |
//! | one joins the queue and another hands it the lock, in a script each     |      204,000 |     14.5 |
//! | the same in two processes, so that a message is published               |      230,000 |     16.5 |
//! | one that waits says so, as each process does once a second              |      113,000 |        8 |
//!
//! Every fourth hand-off takes two commands more than others, to find out whether it is the turn of
//! version 2.
//!
//! What a lone lock costs beyond version 2's is the token, 22,000 instructions (7,000 for the time, the rest to keep
//! the last one), and two more keys and their arguments in each script. A script of nothing but the seven commands
//! takes 101,000.

use std::borrow::Cow;
use std::sync::LazyLock;

use redis::Cmd;

use super::operation::Operation;
use crate::key;
use crate::key::Slot;

/// A script, and the name Redis caches it under.
struct Script {
    text: &'static str,
    sha: String,
}

impl Script {
    fn new(text: &'static str) -> Self {
        Script { text, sha: sha1_smol::Sha1::from(text).digest().to_string() }
    }
}

/// In this order: the short way of the usual scripts, what all steps share, a file per step, the steps
/// for locks that somebody waits for or shares, and the loop over a batch.
static QUEUE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../lua/constants.lua"),
        include_str!("../lua/fast_path.lua"),
        include_str!("../lua/common.lua"),
        include_str!("../lua/lazy.lua"),
        include_str!("../lua/acquire.lua"),
        include_str!("../lua/release.lua"),
        include_str!("../lua/extend.lua"),
        include_str!("../lua/read.lua"),
        "create_queue_ops = function()\nlocal ops = {}\n",
        include_str!("../lua/queue/shares.lua"),
        include_str!("../lua/queue/queue.lua"),
        include_str!("../lua/queue/acquire.lua"),
        include_str!("../lua/queue/release.lua"),
        include_str!("../lua/queue/extend.lua"),
        include_str!("../lua/queue/cancel.lua"),
        include_str!("../lua/queue/heartbeat.lua"),
        include_str!("../lua/queue/steal.lua"),
        include_str!("../lua/queue/multi.lua"),
        include_str!("../lua/queue/list.lua"),
        "return ops\nend\n",
        include_str!("../lua/batch.lua"),
    ))
});

/// The same steps for servers without a queue: version 2's commands, on the lock's key alone.
static CLASSIC: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../lua/classic/acquire.lua"),
        include_str!("../lua/classic/release.lua"),
        include_str!("../lua/classic/extend.lua"),
        include_str!("../lua/classic/read.lua"),
        include_str!("../lua/classic/batch.lua"),
    ))
});

/// The steps that can make do with the lock's own key while its slot is being moved. They are
/// rarely needed, so they are not loaded in advance.
static ALONE: LazyLock<Script> =
    LazyLock::new(|| Script::new(include_str!("../lua/migrating.lua")));

/// Does what the steps do, to find out whether the server lets us.
const PROBE: &str = include_str!("../lua/probe.lua");

/// Says which run of a server it is.
const RUN: &str = include_str!("../lua/server_id.lua");

/// How scripts are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScriptOptions<'p> {
    /// Whether the server can keep queues for us.
    pub has_full_script: bool,
    /// Whether it has met version 2.
    pub has_version_2: bool,
    /// Whether scripts may run `PUBLISH`.
    pub can_publish: bool,
    /// Whether scripts go with their text, instead of by the name the server cached them under.
    pub uses_eval: bool,
    /// The name under which our waiters queue.
    pub process: &'p str,
}

/// The most arguments a step takes: two keys and, if it makes a run of its own, the name, the count
/// and up to four more.
const MOST_ARGUMENTS: usize = 8;

/// The bytes of these arguments, unless names are long.
const MOST_BYTES: usize = 192;

/// The commands that put the scripts into the server's cache.
pub fn load() -> [Cmd; 2] {
    [&QUEUE, &CLASSIC].map(|script| {
        let mut command = redis::cmd("SCRIPT");
        command.arg("LOAD").arg(script.text);
        command
    })
}

/// The command that tries out what a queue takes, on a queue that only `process` uses. In a
/// Cluster, its key is in `slot`, which must be one of the server's.
pub fn probe(process: &str, slot: Option<Slot>) -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg(PROBE).arg(2).arg(&*fence(slot)).arg(key::probe_key(slot, process)).arg(process);
    command
}

/// The command that asks which run of a server has the key that [`probe`] tries out; a replica refuses it. A script
/// hears that from the server itself, whatever stands in front of it and answers `INFO`, or hangs up on it.
pub fn server_id(process: &str, slot: Option<Slot>) -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg(RUN).arg(1).arg(key::probe_key(slot, process));
    command
}

/// A command that does nothing and is refused: it asks for a script that there is not.
pub fn no_op() -> Cmd {
    let mut command = redis::cmd("EVALSHA");
    command.arg("0".repeat(40)).arg(0);
    command
}

/// The key of the last token; in a Cluster, each slot has one.
fn fence(slot: Option<Slot>) -> Cow<'static, str> {
    slot.map_or(Cow::Borrowed(key::FENCE), |slot| Cow::Owned(key::fence(slot)))
}

/// The name under which Redis caches the script that takes a lock for version 2.
const VERSION_2: &str = "68c369c9caadc07bd3c92dfbf3f41b7c6d2b035d";

/// The command that tells whether the server has met version 2.
pub fn detect_version_2() -> Cmd {
    let mut command = redis::cmd("SCRIPT");
    command.arg("EXISTS").arg(VERSION_2);
    command
}

/// The channel of a process, as `src/backend/redis/lua/queue/queue.lua` names it.
pub fn channel(process: &str) -> String {
    format!("dist-lock:process:{process}")
}

/// The command that counts who hears the messages for this process. If nobody does though it is
/// subscribed, that is at another server: a former primary keeps the connections that it had, but
/// publishes nothing on them that we have to know. In a Cluster, the node that has `slot` counts.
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

/// The command that asks who holds a key, which takes no more rights than version 2 needed.
pub fn read_holder(key: &str) -> Cmd {
    let mut command = redis::cmd("HMGET");
    command.arg(key).arg("id").arg("owner");
    command
}

/// How the script for servers without a queue refuses a step that needs one.
pub const UNSUPPORTED: &str = "UNSUPPORTED";

/// The error code with which a script that has done enough work leaves a read to the next one.
pub const DEFERRED: &str = "DEFERRED";

/// The command that continues at `cursor` to list the keys that begin with `prefix`, and looks at
/// about `count` keys.
pub fn scan(cursor: &[u8], prefix: &str, count: usize) -> Cmd {
    let mut command = redis::cmd("SCAN");
    command.arg(cursor).arg("MATCH").arg(format!("{}*", escape(prefix))).arg("COUNT").arg(count);
    command
}

/// Escapes `text`, so that as a pattern it matches only itself.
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

/// The command that carries out `steps`, which in a Cluster all have the same route.
pub fn command<'s>(
    steps: impl Iterator<Item = &'s Operation>,
    ScriptOptions {
        has_full_script: queue,
        has_version_2: met_version_2,
        can_publish,
        uses_eval: in_full,
        process,
    }: ScriptOptions<'_>,
) -> Cmd {
    let steps: Vec<_> = steps.collect();
    let route = steps.first().and_then(|step| step.route);
    let is_alone = queue && route.is_some_and(|route| route.is_migrating);
    let script = match queue {
        true if is_alone => &ALONE,
        true => &QUEUE,
        false => &CLASSIC,
    };
    let name = if in_full { script.text } else { &script.sha };
    let size = name.len() + MOST_BYTES * steps.len();
    let mut command = Cmd::with_capacity(6 + MOST_ARGUMENTS * steps.len(), size);
    command.arg(if in_full { "EVAL" } else { "EVALSHA" }).arg(name);
    if queue && !is_alone {
        let keys = || steps.iter().flat_map(|step| step.keys());
        let slot = route.map(|route| route.slot);
        // A node that moves the slot would fail the script halfway, at the first command for a key that it has deleted.
        // With a key that never exists, it refuses all of it (`cluster/alone.rs`).
        let missing = slot.map(|slot| key::probe_key(Some(slot), ""));
        command.arg(1 + 2 * keys().count() + missing.iter().count()).arg(&*fence(slot));
        for key in keys() {
            command.arg(&**key).arg(key::queue(key));
        }
        command.arg(missing).arg(process);
        if met_version_2 {
            command.arg("version-2");
        }
        if !can_publish {
            command.arg("no-publish");
        }
        for run in steps.chunk_by(|one, next| one.shares_header_with(next)) {
            if let Some(first) = run.first() {
                first.write_header_to(run.len(), &mut command);
            }
            run.iter().for_each(|step| step.write_to(&mut command));
        }
    } else {
        command.arg(steps.len());
        for step in &steps {
            command.arg(&*step.key);
        }
        for step in &steps {
            step.write_classic_to(&mut command);
        }
        command.arg(is_alone.then_some(process));
    }
    command
}
