//! Replays dist-lock's commands on the `redis` crate's multiplexed connection, without Node.js,
//! leases, timeouts or reconnecting.
//!
//! Usage: `bare <url> <milliseconds>`. Standard input is a RESP array of batches, as recorded by
//! `bench/bare.js`. Prints the same JSON as `uncontended` in `bench/worker.js` returns.

use std::error::Error;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Value};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A number of locks, and the commands that acquire and then release them.
struct Batch {
    locks: usize,
    commands: Vec<Cmd>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, milliseconds] = arguments.as_slice() else {
        return Err("usage: bare <url> <milliseconds>".into());
    };
    let batches = read_batches()?;
    let connection = redis::Client::open(url.as_str())?.get_multiplexed_async_connection().await?;

    let start = Instant::now();
    let end = start + Duration::from_millis(milliseconds.parse()?);
    let runs = batches.iter().map(|batch| replay(connection.clone(), batch, end));
    let latencies = try_join_all(runs).await?;
    let elapsed = start.elapsed();

    let locks: usize = batches.iter().zip(&latencies).map(|(b, runs)| b.locks * runs.len()).sum();
    let mut latencies = latencies.concat();
    latencies.sort();
    println!(
        r#"{{"rate":{},"latency":{}}}"#,
        locks as f64 / elapsed.as_secs_f64(),
        latencies[latencies.len() / 2].as_secs_f64() * 1000.0,
    );
    Ok(())
}

fn read_batches() -> Result<Vec<Batch>> {
    let input = redis::Parser::new().parse_value(std::io::stdin())?;
    let mut batches = Vec::new();
    for batch in input.into_sequence().map_err(|_| "expected an array of batches")? {
        let (locks, commands): (usize, Vec<Vec<Vec<u8>>>) = redis::from_redis_value(batch)?;
        let commands = commands.iter().map(|arguments| Cmd::new().arg(arguments).clone()).collect();
        batches.push(Batch { locks, commands });
    }
    Ok(batches)
}

/// Repeats a batch until `end`, and returns the duration of each repetition.
async fn replay(
    mut connection: MultiplexedConnection,
    batch: &Batch,
    end: Instant,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    loop {
        let start = Instant::now();
        for command in &batch.commands {
            let reply: Value = command.query_async(&mut connection).await?;
            if !is_success(&reply) {
                return Err(format!("an acquire or a release failed: {reply:?}").into());
            }
        }
        let now = Instant::now();
        latencies.push(now - start);
        if now >= end {
            return Ok(latencies);
        }
    }
}

/// The scripts return 0 for a lock that is busy or not held.
fn is_success(reply: &Value) -> bool {
    match reply {
        Value::Array(replies) => replies.iter().all(is_success),
        Value::Int(0) | Value::Nil | Value::ServerError(_) => false,
        _ => true,
    }
}
