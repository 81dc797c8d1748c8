//! Errors that a proxy sends in place of a reply from Redis.

use redis::Value;

use crate::error::Cause;

/// Recognises a proxy's report that Redis did not reply, such as Envoy's "upstream failure" and "no
/// upstream host". Redis's own errors start with an uppercase code.
pub fn failure(reply: &Value) -> Option<Cause> {
    let Value::ServerError(error) = reply else { return None };
    let text = format!("{} {}", error.code(), error.details().unwrap_or_default());
    let is_failure = text.starts_with(char::is_lowercase) && text.contains("upstream");
    is_failure.then(|| Cause::new(format!("proxy error: {}", text.trim_end())))
}
