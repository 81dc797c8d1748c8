//! Parsing of `CLUSTER SLOTS` replies and of `MOVED` and `ASK` redirections.

use redis::Value;

use super::settings::Address;
use crate::key::{SLOTS, Slot};

/// The `CLUSTER SLOTS` command, which every version of Redis Cluster supports.
pub fn command() -> redis::Cmd {
    let mut command = redis::cmd("CLUSTER");
    command.arg("SLOTS");
    command
}

/// Consecutive slots of one primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The first slot.
    pub first: Slot,
    /// The last slot, inclusive.
    pub last: Slot,
    /// The address of the primary.
    pub primary: Address,
}

/// Parses the reply to [`command`] from the node at `queried`. Skips ranges that are invalid or
/// have no usable address.
pub fn read(reply: &Value, queried: &Address) -> Vec<Range> {
    let Value::Array(ranges) = reply else { return Vec::new() };
    ranges.iter().filter_map(|range| read_range(range, queried)).collect()
}

fn read_range(range: &Value, queried: &Address) -> Option<Range> {
    let Value::Array(parts) = range else { return None };
    let [Value::Int(first), Value::Int(last), Value::Array(primary), ..] = parts.as_slice() else {
        return None;
    };
    let [host, Value::Int(port), ..] = primary.as_slice() else { return None };
    let slot =
        |number: &i64| Slot::try_from(*number).ok().filter(|slot| usize::from(*slot) < SLOTS);
    Some(Range {
        first: slot(first)?,
        last: slot(last)?,
        primary: Address {
            host: resolve_host(text(host), queried).or_else(|| metadata(primary, "ip"))?,
            port: port_of(*port, queried)?,
        },
    })
}

/// Looks up `name` in the metadata that follows a node's id, a flat list of names and values.
fn metadata(node: &[Value], name: &str) -> Option<String> {
    let Value::Array(entries) = node.get(3)? else { return None };
    let mut entries =
        entries.chunks_exact(2).filter_map(|entry| Some((text(&entry[0])?, text(&entry[1])?)));
    entries.find(|(known, _)| *known == name).map(|(_, value)| value.to_owned())
}

/// A node's reply to a command for a key that it does not serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Redirection {
    /// `MOVED`: the slot now belongs to this node.
    Moved(Address),
    /// `ASK`: only this operation goes to this node.
    Ask(Address),
}

/// Parses an error reply from the node at `queried` as `MOVED` or `ASK`, followed by the slot and
/// an address.
pub fn redirection(code: &str, message: &str, queried: &Address) -> Option<Redirection> {
    let (_, address) = message.split_once(' ')?;
    let (host, port) = address.trim_end().rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let address = Address {
        host: resolve_host(Some(host), queried)?,
        port: port_of(port.parse().ok()?, queried)?,
    };
    match code {
        "MOVED" => Some(Redirection::Moved(address)),
        "ASK" => Some(Redirection::Ask(address)),
        _ => None,
    }
}

/// Resolves an announced host. An empty host means the host of the queried node. `?` means that the
/// node is configured to announce a hostname but has none.
fn resolve_host(host: Option<&str>, queried: &Address) -> Option<String> {
    match host {
        None | Some("") => Some(queried.host.clone()),
        Some("?") => None,
        Some(host) => Some(host.to_owned()),
    }
}

fn port_of(port: i64, queried: &Address) -> Option<u16> {
    match port {
        // Redis writes 0 if it does not know the port.
        0 => Some(queried.port),
        port => u16::try_from(port).ok(),
    }
}

fn text(value: &Value) -> Option<&str> {
    match value {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        Value::SimpleString(text) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str, port: u16) -> Address {
        Address { host: host.into(), port }
    }

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    fn range(first: i64, last: i64, primary: Vec<Value>) -> Value {
        let replica = Value::Array(vec![bulk("10.0.0.9"), Value::Int(9), bulk("id9")]);
        Value::Array(vec![Value::Int(first), Value::Int(last), Value::Array(primary), replica])
    }

    #[test]
    fn the_first_node_of_a_range_is_its_primary() {
        let primary = vec![bulk("10.0.0.1"), Value::Int(7001), bulk("id1")];
        let reply = Value::Array(vec![range(0, 16383, primary)]);

        let whole = Range { first: 0, last: 16383, primary: address("10.0.0.1", 7001) };
        assert_eq!(read(&reply, &address("seed", 7000)), [whole]);
    }

    #[test]
    fn an_empty_host_means_the_host_of_the_queried_node() {
        let queried = address("redis.example", 7000);
        for nameless in [Value::Nil, bulk("")] {
            let reply = Value::Array(vec![range(0, 5, vec![nameless, Value::Int(7001)])]);
            assert_eq!(read(&reply, &queried)[0].primary, address("redis.example", 7001));
        }
        let moved = Redirection::Moved(address("redis.example", 6381));
        assert_eq!(redirection("MOVED", "3999 :6381", &queried), Some(moved));
    }

    #[test]
    fn an_unknown_hostname_falls_back_to_the_ip_address() {
        let entries = Value::Array(vec![bulk("ip"), bulk("10.0.0.1")]);
        let primary = vec![bulk("?"), Value::Int(7001), bulk("id1"), entries];
        let reply = Value::Array(vec![range(0, 5, primary)]);

        assert_eq!(read(&reply, &address("seed", 7000))[0].primary, address("10.0.0.1", 7001));
    }

    #[test]
    fn a_node_without_a_usable_address_is_skipped() {
        let reply = Value::Array(vec![
            range(0, 5, vec![bulk("?"), Value::Int(7001)]),
            range(6, 70000, vec![bulk("a"), Value::Int(7001)]),
            Value::Nil,
        ]);

        assert_eq!(read(&reply, &address("seed", 7000)), []);
        assert_eq!(redirection("MOVED", "3999 ?:6381", &address("seed", 7000)), None);
    }

    #[test]
    fn a_redirection_accepts_host_names_and_ipv6_addresses() {
        let queried = address("seed", 7000);
        let ask = |message| redirection("ASK", message, &queried);

        assert_eq!(ask("1 node.example:1"), Some(Redirection::Ask(address("node.example", 1))));
        assert_eq!(ask("1 ::1:6381"), Some(Redirection::Ask(address("::1", 6381))));
        for invalid in ["", "1", "1 host", "1 host:port", "1 host:70000"] {
            assert_eq!(ask(invalid), None, "{invalid}");
        }
        assert_eq!(redirection("ERR", "1 host:1", &queried), None);
    }
}
