//! A property test: the server executes or rejects commands at random, bytes travel in arbitrary pieces, and
//! the connection may be cut anywhere.
//!
//! `LONG=1 cargo test --release --lib pipeline::` runs it for minutes with random seeds.

use std::collections::HashSet;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::backend::redis::command::operation::Route;

/// Small enough for a burst to block the writer.
const SOCKET_BUFFER: usize = 4096;

#[derive(Debug, Clone)]
enum Event {
    /// Callers submit this many operations together. One may be cancelled, and a server check may be due.
    Submit { count: usize, cancelled: Option<usize>, check: bool },
    /// This many bytes reach the server.
    ToServer(usize),
    /// The server handles the next command.
    Execute(Behaviour),
    /// This many bytes reach the client.
    ToClient(usize),
}

#[derive(Debug, Clone, Copy)]
enum Behaviour {
    Normal,
    /// It rejects the whole script with this error.
    Rejects(&'static str),
    /// The first operation of the script fails, or too few replicas acknowledge.
    PartialFailure,
}

const EVALSHA_ERRORS: [&str; 3] = [
    "NOSCRIPT No matching script.",
    "NOPERM this user has no permissions to run the 'evalsha' command",
    "ERR unknown command 'EVALSHA'",
];
const SCRIPT_ERRORS: [&str; 4] = [
    "NOPERM No permissions to access a key",
    "LOADING Redis is loading the dataset in memory",
    "READONLY You can't write against a read only replica.",
    "NOAUTH Authentication required.",
];

fn event() -> impl Strategy<Value = Event> {
    let behaviour = prop_oneof![
        6 => Just(Behaviour::Normal),
        1 => Just(Behaviour::PartialFailure),
        1 => prop::sample::select(&EVALSHA_ERRORS[..]).prop_map(Behaviour::Rejects),
        1 => prop::sample::select(&SCRIPT_ERRORS[..]).prop_map(Behaviour::Rejects),
    ];
    let count = prop_oneof![8 => 1..4usize, 1 => 60..140usize];
    let submit = (count, prop::option::weighted(0.1, 0..4usize), any::<bool>());
    prop_oneof![
        3 => submit.prop_map(|(count, cancelled, check)| Event::Submit { count, cancelled, check }),
        3 => prop_oneof![1..50usize, 50..50_000usize].prop_map(Event::ToServer),
        4 => behaviour.prop_map(Event::Execute),
        4 => prop_oneof![1..20usize, 20..5_000usize].prop_map(Event::ToClient),
    ]
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    in_cluster: bool,
    waits_for_replicas: bool,
    /// Whether the connection is cut after the events. Otherwise the server replies to everything.
    is_cut: bool,
}

fn scenario() -> impl Strategy<Value = Scenario> {
    (any::<bool>(), prop::bool::weighted(0.3), any::<bool>()).prop_map(
        |(in_cluster, waits_for_replicas, is_cut)| Scenario {
            in_cluster,
            waits_for_replicas,
            is_cut,
        },
    )
}

fn is_acquire(number: usize) -> bool {
    number % 2 == 1
}

fn needs_asking(number: usize) -> bool {
    number % 5 == 4
}

fn operation(number: usize, in_cluster: bool) -> Operation {
    let key = format!("k{number}");
    let route =
        Route { slot: (number % 3) as u16, asking: needs_asking(number), is_migrating: false };
    let operation = if is_acquire(number) { acquire(&key) } else { release(&key) };
    Operation { route: in_cluster.then_some(route), ..operation }
}

/// A server that records the operations it executes, and replies to each with its number.
#[derive(Default)]
struct Server {
    input: Commands,
    output: Vec<u8>,
    executed: Vec<usize>,
    /// How many of the executed operations the replicas have acknowledged.
    replicated: usize,
    in_cluster: bool,
    is_asking: bool,
    has_rejected: bool,
}

impl Server {
    /// Handles the next command. Returns `false` if none has arrived.
    fn execute(&mut self, behaviour: Behaviour) -> bool {
        let Some(command) = self.input.pop() else { return false };
        let is_asking = std::mem::replace(&mut self.is_asking, command[0] == "ASKING");
        let reply = match (&*command[0], behaviour) {
            ("ASKING", _) => "+OK\r\n".to_owned(),
            ("WAIT", Behaviour::Normal) => {
                self.replicated = self.executed.len();
                ":2\r\n".to_owned()
            }
            ("WAIT", _) => ":1\r\n".to_owned(),
            ("INFO", _) => ":-7\r\n".to_owned(),
            (name, Behaviour::Rejects(error))
                if name == "EVALSHA" || !EVALSHA_ERRORS.contains(&error) =>
            {
                self.has_rejected = true;
                format!("-{error}\r\n")
            }
            _ => self.run_script(&command[2..], is_asking, behaviour),
        };
        self.output.extend(reply.as_bytes());
        true
    }

    fn run_script(
        &mut self,
        arguments: &[String],
        is_asking: bool,
        behaviour: Behaviour,
    ) -> String {
        let key_count: usize = arguments[0].parse().unwrap();
        let lock_keys = arguments[2..key_count].iter().step_by(2);
        let mut reply = format!("*{}\r\n", lock_keys.len());
        for (index, key) in lock_keys.enumerate() {
            if matches!(behaviour, Behaviour::PartialFailure) && index == 0 {
                reply += "-WRONGTYPE not a lock\r\n";
                continue;
            }
            let number: usize = key[1..].parse().unwrap();
            assert_eq!(is_asking, self.in_cluster && needs_asking(number), "{number}");
            self.executed.push(number);
            reply += &match is_acquire(number) {
                true => format!("${}\r\n{number}\r\n", number.to_string().len()),
                false => format!(":{}\r\n", number + 2),
            };
        }
        reply
    }
}

/// One run of the test.
struct Run {
    scenario: Scenario,
    fixture: Fixture,
    server: Server,
    /// By operation number; `None` for a cancelled operation.
    replies: Vec<Option<Reply>>,
}

impl Run {
    /// `Err` means that the pipeline has ended the connection.
    fn apply(&mut self, event: &Event) -> Result<(), Cause> {
        match *event {
            Event::Submit { count, cancelled, check } if self.fixture.pipeline.accepts_more() => {
                let mut operations = Vec::new();
                for index in 0..count {
                    let operation = operation(self.replies.len(), self.scenario.in_cluster);
                    let (pending, reply) = Pending::new(operation);
                    operations.push(pending);
                    self.replies.push(Some(reply).filter(|_| cancelled != Some(index)));
                }
                if check {
                    self.fixture.make_server_check_due();
                }
                self.fixture.pipeline.send(operations);
            }
            Event::Submit { .. } => {}
            Event::ToServer(mut count) => {
                let mut buffer = [0; SOCKET_BUFFER];
                while let Some(Ok(read @ 1..)) =
                    self.fixture.server.read(&mut buffer[..count.min(SOCKET_BUFFER)]).now_or_never()
                {
                    self.server.input.0.extend(&buffer[..read]);
                    count -= read;
                    self.fixture.run()?;
                }
            }
            Event::Execute(behaviour) => _ = self.server.execute(behaviour),
            Event::ToClient(count) => {
                let output = &mut self.server.output;
                let bytes = &output[..count.min(output.len())];
                let written = self.fixture.server.write(bytes).now_or_never().unwrap().unwrap();
                output.drain(..written);
            }
        }
        self.fixture.run()
    }

    fn reply_to_everything(&mut self) -> Result<(), Cause> {
        while !self.fixture.pipeline.is_idle() {
            self.apply(&Event::ToServer(usize::MAX))?;
            while self.server.execute(Behaviour::Normal) {}
            self.apply(&Event::ToClient(usize::MAX))?;
        }
        Ok(())
    }
}

fn check(scenario: Scenario, events: &[Event]) -> Result<(), TestCaseError> {
    let replication = scenario.waits_for_replicas.then_some(TWO_REPLICAS);
    let mut run = Run {
        scenario,
        fixture: Fixture::with(replication, false, SOCKET_BUFFER),
        server: Server { in_cluster: scenario.in_cluster, ..Server::default() },
        replies: Vec::new(),
    };
    if events.iter().try_for_each(|event| run.apply(event)).is_ok() && !scenario.is_cut {
        let _ = run.reply_to_everything();
    }
    let Run { fixture, server, replies, .. } = run;
    fixture.pipeline.abort(Cause::closed_by_server());

    let executed: HashSet<usize> = server.executed.iter().copied().collect();
    prop_assert_eq!(executed.len(), server.executed.len(), "an operation was executed twice");
    let may_reorder = server.has_rejected || scenario.in_cluster;
    prop_assert!(may_reorder || server.executed.is_sorted(), "order: {:?}", server.executed);
    for (number, reply) in replies.into_iter().enumerate() {
        let is_executed = executed.contains(&number);
        let Some(mut reply) = reply else {
            prop_assert!(!is_executed, "{number} was executed although it was cancelled");
            continue;
        };
        let result = reply.try_recv().expect("every operation has a result");
        let is_correct = match &result {
            Ok(Value::Int(value)) => is_executed && *value == number as i64 + 2,
            Ok(Value::BulkString(value)) => {
                let is_safe = !scenario.waits_for_replicas
                    || server.executed[..server.replicated].contains(&number);
                is_executed && is_safe && *value == number.to_string().into_bytes()
            }
            Ok(_) => false,
            Err(Error::Unknown(_)) => scenario.is_cut,
            Err(Error::NotReplicated { .. }) => {
                is_executed && scenario.waits_for_replicas && is_acquire(number)
            }
            Err(_) => !is_executed,
        };
        prop_assert!(is_correct, "{number}: executed: {is_executed}, result: {result:?}");
    }
    Ok(())
}

#[test]
fn every_operation_gets_its_own_result_and_none_that_may_have_run_is_reported_as_not_executed() {
    let is_long = std::env::var_os("LONG").is_some();
    let cases = if is_long { 1_000_000 } else { 500 };
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner = match is_long {
        true => TestRunner::new(config),
        false => TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha)),
    };
    let events = prop::collection::vec(event(), 1..60);
    let outcome = runner.run(&(scenario(), events), |(scenario, events)| check(scenario, &events));
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
