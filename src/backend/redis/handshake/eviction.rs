//! Whether a server drops keys when its memory is full. Every lock has an expiry, so it may be
//! dropped under any policy but `noeviction`.
//!
//! **A question that only serves a warning delays nobody.** Whether a server may evict locks is
//! asked behind the very first steps, and nothing waits for the answer. Only once: a gateway may hang up on that. `CONFIG GET`
//! would say it in fewer words than `INFO`, but is refused more often.

use redis::Value;

use crate::backend::redis::settings::Target;
use crate::diagnostics;
use crate::diagnostics::Warning;

/// Understands the reply to `INFO`, and warns if locks may be dropped.
pub fn check_policy(reply: &Value, server: &Target) {
    let Value::BulkString(text) = reply else { return };
    if let Some(policy) = policy(&String::from_utf8_lossy(text)) {
        diagnostics::warn(Warning::Eviction { server: server.to_string(), policy });
    }
}

/// The policy under which locks may be dropped, if they may.
fn policy(info: &str) -> Option<String> {
    let field = |name: &str| {
        let mut fields = info.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(field, _)| *field == name).map(|(_, value)| value)
    };
    // Zero is no limit: nothing is ever dropped.
    let is_limited = field("maxmemory")? != "0";
    let policy = field("maxmemory_policy")?;
    (is_limited && policy != "noeviction").then(|| policy.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(maxmemory: &str, policy: &str) -> String {
        let (before, after) = ("# Memory\r\nused_memory:7", "maxmemory_human:1M\r\nx:y:z");
        format!("{before}\r\nmaxmemory:{maxmemory}\r\n{after}\r\nmaxmemory_policy:{policy}\r\n")
    }

    #[test]
    fn a_server_that_may_drop_locks_is_told_from_one_that_never_does() {
        assert_eq!(policy(&info("1048576", "volatile-ttl")), Some("volatile-ttl".to_owned()));
        assert_eq!(policy(&info("1048576", "noeviction")), None);
        assert_eq!(policy(&info("0", "allkeys-lru")), None, "it has no limit");
        assert_eq!(policy("# Memory\r\nused_memory:7\r\n"), None, "it does not say");
    }
}
