//! Warns if a server may evict locks. Every lock has a TTL, so any policy except `noeviction` can
//! evict it.
//!
//! The check only serves a warning, so it must not delay anything. `INFO` is sent after the first
//! operations, and nothing waits for its reply. It is sent only once, because a proxy may close the
//! connection on it. `CONFIG GET` has a shorter reply, but is denied more often.

use redis::Value;

use crate::backend::redis::settings::Target;
use crate::diagnostics;
use crate::diagnostics::Warning;

/// Checks the reply to `INFO`, and warns if locks may be evicted.
pub fn check_policy(reply: &Value, server: &Target) {
    let Value::BulkString(text) = reply else { return };
    if let Some(policy) = policy(&String::from_utf8_lossy(text)) {
        diagnostics::warn(Warning::Eviction { server: server.to_string(), policy });
    }
}

/// The eviction policy, if it allows locks to be evicted.
fn policy(info: &str) -> Option<String> {
    let field = |name: &str| {
        let mut fields = info.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(field, _)| *field == name).map(|(_, value)| value)
    };
    // Zero means no limit, so nothing is evicted.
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
    fn eviction_needs_a_memory_limit_and_an_evicting_policy() {
        assert_eq!(policy(&info("1048576", "volatile-ttl")), Some("volatile-ttl".to_owned()));
        assert_eq!(policy(&info("1048576", "noeviction")), None);
        assert_eq!(policy(&info("0", "allkeys-lru")), None, "it has no limit");
        assert_eq!(policy("# Memory\r\nused_memory:7\r\n"), None, "the fields are missing");
    }
}
