//! The server end of a Redis protocol connection, with its faults.

use std::collections::VecDeque;
use std::future::pending;
use std::path::PathBuf;
use std::time::Duration;

use dist_lock::Backend;
use dist_lock::backend::Messages;
use dist_lock::backend::redis::settings::{Credentials, Endpoint, Replication, Settings, Target};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::select;
use tokio::time::{Instant, sleep, sleep_until};

use super::backend::RESUBSCRIBE_TIME;
use super::operations::now;
use super::process::COMMAND_TIMEOUT;
use super::{Network, Process, commands, lock, no_earlier, replies};

/// The settings for connecting to the listener at this path.
pub fn settings(network: &Network, path: PathBuf) -> Settings {
    let replication = Replication { replicas: 1, timeout: Duration::from_secs(1) };
    Settings {
        target: Target::Server(Endpoint::Unix(path)),
        database: 0,
        credentials: Credentials::None,
        tls: None,
        connect_timeout: Duration::from_secs(3),
        command_timeout: COMMAND_TIMEOUT,
        grace_period: Duration::ZERO,
        replication: lock(&network.replica_lag).map(|_| replication),
    }
}

/// Accepts connections from a process until it crashes.
pub async fn listen(listener: UnixListener, process: Process) {
    while let Ok((stream, _)) = listener.accept().await
        && !process.is_dead()
    {
        let conditions = process.network.conditions();
        let is_refused = process.network.rng(|rng| rng.per_mille(conditions.refused));
        if is_refused || process.network.is_down() {
            process.disturbed(Instant::now() + RESUBSCRIBE_TIME);
            continue;
        }
        let process = process.clone();
        tokio::spawn(async move {
            let mut connection = Connection::new(process.clone(), stream);
            connection.serve().await;
            process.disturbed(Instant::now() + RESUBSCRIBE_TIME);
            if connection.messages.take().is_some() {
                process.subscriber_disconnected();
            }
        });
    }
}

struct Connection {
    process: Process,
    stream: UnixStream,
    /// The data in flight in each direction, with its arrival time.
    outbound: VecDeque<(Instant, Vec<u8>)>,
    back: VecDeque<(Instant, Vec<u8>)>,
    /// Received bytes that do not form a whole command yet.
    arrived: Vec<u8>,
    messages: Option<Messages>,
}

/// The fault to inject when data arrives on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// The connection stays open, but never replies again.
    NoReply,
    /// The connection breaks before the commands are executed, or before the reply is sent.
    ResetBeforeExecution,
    ReplyLost,
    /// The connection breaks, and the commands are executed after this delay.
    ExecutedLate(Duration),
}

impl Connection {
    fn new(process: Process, stream: UnixStream) -> Self {
        Connection {
            process,
            stream,
            outbound: VecDeque::new(),
            back: VecDeque::new(),
            arrived: Vec::new(),
            messages: None,
        }
    }

    /// Serves the connection until it is closed.
    async fn serve(&mut self) {
        let mut cut = self.process.epoch.subscribe();
        let mut room = [0; 1 << 16];
        loop {
            let (outbound, back) = (self.outbound.front().map(at), self.back.front().map(at));
            select! {
                biased;
                _ = cut.changed() => return,
                read = self.stream.read(&mut room) => match read {
                    Ok(count @ 1..) => {
                        let earliest = no_earlier(self.after_a_while(), &mut self.outbound.back().map(at));
                        let parts = self.process.network.schedule(&room[..count]).into_iter();
                        self.outbound.extend(parts.map(|(at, part)| (at.max(earliest), part)));
                    }
                    _ => return,
                },
                () = until(outbound) => if self.receive().await { return },
                () = until(back) => {
                    self.process.stalled().await;
                    let Some((_, bytes)) = self.back.pop_front() else { return };
                    if self.stream.write_all(&bytes).await.is_err() {
                        return;
                    }
                }
                message = next(&mut self.messages) => match message {
                    Some(message) => {
                        let message = replies::message(&message);
                        self.queue_reply(Instant::now(), message);
                    }
                    None => return,
                },
            }
        }
    }

    fn after_a_while(&self) -> Instant {
        let longest = self.process.network.conditions().delay;
        Instant::now() + self.process.network.rng(|rng| rng.up_to(longest))
    }

    fn queue_reply(&mut self, when: Instant, args: String) {
        let when = when + *lock(&self.process.network.round_trip);
        let when = no_earlier(when, &mut self.back.back().map(at));
        self.back.push_back((when, args.into_bytes()));
    }

    /// Handles data that has arrived at the server. Returns whether the connection has ended.
    async fn receive(&mut self) -> bool {
        self.process.stalled().await;
        let Some((_, bytes)) = self.outbound.pop_front() else { return true };
        self.arrived.extend(bytes);
        let fault = self.fault();
        if matches!(fault, Fault::ExecutedLate(_) | Fault::ResetBeforeExecution) {
            // The client notices the failure before anything is executed.
            let _ = self.stream.shutdown().await;
        }
        match fault {
            Fault::ResetBeforeExecution => return true,
            Fault::ExecutedLate(late) => sleep(late).await,
            _ => {}
        }
        let mut replies = String::new();
        while let Some(command) = commands::take(&mut self.arrived) {
            if fault != Fault::None && commands::extends(&command) {
                return true;
            }
            let Some(reply) = self.reply(&command) else { return true };
            if command[0] == "WAIT" {
                // As in Redis, this also blocks the connection's later commands.
                let lag = lock(&self.process.network.replica_lag).unwrap_or_default();
                self.outbound.push_front((Instant::now() + lag, Vec::new()));
                self.queue_reply(self.after_a_while(), replies);
                self.queue_reply(self.after_a_while() + lag, reply);
                return false;
            }
            replies.push_str(&reply);
        }
        match fault {
            Fault::None => {}
            Fault::NoReply => {
                // Discard input until the client times out and disconnects.
                while let Ok(1..) = self.stream.read(&mut [0; 4096]).await {}
                return true;
            }
            _ => {
                // A prefix of the data in flight still arrives.
                let mut all: Vec<u8> = self.back.drain(..).flat_map(|(_, bytes)| bytes).collect();
                all.extend(replies.into_bytes());
                let length = self.process.network.rng(|rng| rng.below(all.len() as u64));
                let _ = self.stream.write_all(&all[..length as usize]).await;
                return true;
            }
        }
        self.queue_reply(self.after_a_while(), replies);
        false
    }

    fn fault(&self) -> Fault {
        let conditions = self.process.network.conditions();
        self.process.network.rng(|rng| {
            if self.process.is_dead() {
                return if rng.per_mille(500) {
                    Fault::ResetBeforeExecution
                } else {
                    Fault::ReplyLost
                };
            }
            if rng.per_mille(conditions.silent) {
                self.process.disturbed(Instant::now() + 2 * COMMAND_TIMEOUT);
                return Fault::NoReply;
            }
            if !rng.per_mille(conditions.broken) {
                return Fault::None;
            }
            match rng.below(3) {
                0 if conditions.reorders_across_connections => {
                    Fault::ExecutedLate(rng.up_to(10 * conditions.delay))
                }
                1 => Fault::ResetBeforeExecution,
                _ => Fault::ReplyLost,
            }
        })
    }

    /// Returns the reply to a command, or `None` to close the connection.
    fn reply(&mut self, command: &[String]) -> Option<String> {
        if command[0] != "SUBSCRIBE" {
            return Some(commands::execute(&self.process, command));
        }
        if self.process.is_pubsub_blocked() {
            return None;
        }
        let messages =
            now(self.process.client.subscribe()).expect("the memory backend accepts subscriptions");
        self.messages = Some(self.process.listen(messages));
        Some(replies::subscribed())
    }
}

fn at((at, _): &(Instant, Vec<u8>)) -> Instant {
    *at
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => pending().await,
    }
}

async fn next(messages: &mut Option<Messages>) -> Option<dist_lock::backend::Message> {
    match messages {
        Some(messages) => messages.recv().await,
        None => pending().await,
    }
}
