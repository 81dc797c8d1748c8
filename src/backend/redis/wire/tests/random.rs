//! A server that refuses, publishes and answers as it likes, on a connection that takes bytes in any pieces and may be cut
//! anywhere.
//!
//! `LONG=1 cargo test --release --lib wire::` goes on for minutes.

use std::collections::HashSet;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::super::super::step::Route;
use super::*;
use crate::backend::{Sharing, Wait, Waiter};

/// What happens to a connection, one thing after the other.
#[derive(Debug, Clone)]
enum Event {
    /// So many steps are asked for together; one of them may be given up, and there may be a question.
    Ask { steps: usize, abandoned: Option<usize>, question: bool },
    /// The system takes so many bytes.
    Take(usize),
    /// The server carries out a command in this way, or says that it does not.
    Serve(Mood),
    /// The server publishes a message, if anybody listens.
    Publish,
    /// So many bytes arrive.
    Bring(usize),
}

#[derive(Debug, Clone, Copy)]
enum Mood {
    Willing,
    /// It refuses a script with these words.
    Refuses(&'static str),
    /// One step of those that came together is refused, or too few replicas answer.
    Picky,
}

/// How scripts are refused that would be carried out in full.
const BY_NAME: [&str; 3] = [
    "NOSCRIPT No matching script.",
    "NOPERM this user has no permissions to run the 'evalsha' command",
    "ERR unknown command 'EVALSHA'",
];
const IN_ANY_CASE: [&str; 4] = [
    "NOPERM No permissions to access a key",
    "LOADING Redis is loading the dataset in memory",
    "READONLY You can't write against a read only replica.",
    "NOAUTH Authentication required.",
];

fn event() -> impl Strategy<Value = Event> {
    let mood = prop_oneof![
        6 => Just(Mood::Willing),
        1 => Just(Mood::Picky),
        1 => prop::sample::select(&BY_NAME[..]).prop_map(Mood::Refuses),
        1 => prop::sample::select(&IN_ANY_CASE[..]).prop_map(Mood::Refuses),
    ];
    let steps = prop_oneof![8 => 1..4usize, 1 => 60..140usize];
    let asked = (steps, prop::option::weighted(0.1, 0..4usize), any::<bool>());
    prop_oneof![
        3 => asked.prop_map(|(steps, abandoned, question)| Event::Ask { steps, abandoned, question }),
        3 => prop_oneof![1..50usize, 50..20_000usize].prop_map(Event::Take),
        4 => mood.prop_map(Event::Serve),
        2 => Just(Event::Publish),
        4 => prop_oneof![1..20usize, 20..5_000usize].prop_map(Event::Bring),
    ]
}

/// Whether a step with this number asks for a lock, and whether it follows an `ASKING` in a Cluster.
fn grants(number: usize) -> bool {
    number % 2 == 1
}

fn is_asking(number: usize) -> bool {
    number % 5 == 4
}

/// A step with this number.
pub fn pending(number: usize, in_cluster: bool) -> (Pending, Answer) {
    let id = format!("id{number}").into();
    let slot = (number % 3) as u16;
    let route = Route { slot, asking: is_asking(number), alone: false };
    let route = in_cluster.then_some(route);
    let action = match grants(number) {
        true => {
            let (owner, sharing) = ("".into(), Sharing::Exclusive);
            let waiter = Waiter { id, owner, ttl: LIMIT, sharing };
            Action::Acquire { waiter, wait: Wait::No }
        }
        false => Action::Release { id },
    };
    Pending::new(Step { key: format!("k{number}").into(), action, route })
}

/// A server that notes which steps it has carried out, and answers each with its number.
#[derive(Default)]
struct Server {
    heard: Replies,
    says: Vec<u8>,
    done: Vec<usize>,
    /// How many of them replicas have.
    proven: usize,
    in_cluster: bool,
    was_asked: bool,
    has_refused: bool,
    /// How many messages it has published to this connection, if that listens.
    published: Option<usize>,
}

impl Server {
    /// Carries out the next command, if it is there.
    fn serve(&mut self, mood: Mood) -> bool {
        let Some(Value::Array(words)) = self.heard.next().unwrap() else { return false };
        let words: Vec<String> = words
            .into_iter()
            .map(|word| match word {
                Value::BulkString(text) => String::from_utf8(text).unwrap(),
                word => panic!("a command of {word:?}"),
            })
            .collect();
        let was_asked = std::mem::take(&mut self.was_asked);
        let reply = match &*words[0] {
            "ASKING" => {
                self.was_asked = true;
                "+OK\r\n".to_owned()
            }
            "WAIT" if matches!(mood, Mood::Willing) => {
                self.proven = self.done.len();
                ":2\r\n".to_owned()
            }
            "WAIT" => ":1\r\n".to_owned(),
            "INFO" => ":-7\r\n".to_owned(),
            "SUBSCRIBE" => {
                self.published = Some(0);
                ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n".to_owned()
            }
            command => self.run(command == "EVAL", was_asked, mood, &words[2..]),
        };
        self.says.extend(reply.as_bytes());
        true
    }

    fn publish(&mut self) {
        if let Some(count) = &mut self.published {
            let text = count.to_string();
            let message =
                format!(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n${}\r\n{text}\r\n", text.len());
            self.says.extend(message.as_bytes());
            *count += 1;
        }
    }

    fn run(&mut self, in_full: bool, was_asked: bool, mood: Mood, words: &[String]) -> String {
        let keys: usize = words[0].parse().unwrap();
        let keys = words[2..keys].iter().step_by(2);
        let numbers: Vec<usize> = keys.map(|key| key[1..].parse().unwrap()).collect();
        match mood {
            Mood::Refuses(said) if !in_full || !BY_NAME.contains(&said) => {
                self.has_refused = true;
                return format!("-{said}\r\n");
            }
            _ => {}
        }
        let mut reply = format!("*{}\r\n", numbers.len());
        for (place, number) in numbers.iter().enumerate() {
            if matches!(mood, Mood::Picky) && place == 0 {
                reply += "-WRONGTYPE no lock\r\n";
                continue;
            }
            assert_eq!(was_asked, self.in_cluster && is_asking(*number), "{number}");
            self.done.push(*number);
            reply += &match grants(*number) {
                true => format!("${}\r\n{number}\r\n", number.to_string().len()),
                false => format!(":{}\r\n", number + 2),
            };
        }
        reply
    }
}

/// Where a connection leads, and how it ends.
#[derive(Debug, Clone, Copy)]
struct Scene {
    in_cluster: bool,
    proves: bool,
    /// Whether messages may come between the replies.
    hears: bool,
    /// Whether the server answers all that is left, or the connection is cut.
    ends_well: bool,
}

fn scene() -> impl Strategy<Value = Scene> {
    let scene = (any::<bool>(), prop::bool::weighted(0.3), any::<bool>(), any::<bool>());
    scene.prop_map(|(in_cluster, proves, hears, ends_well)| Scene {
        in_cluster,
        proves,
        hears,
        ends_well,
    })
}

/// Goes through the events, and says what must not be.
fn play(scene: Scene, events: &[Event]) -> Result<(), String> {
    let terms = terms(scene.proves.then_some(&TWO));
    let now = Moment::now();
    let mut wire = Wire::new(scene.hears, false, now);
    let mut server = Server { in_cluster: scene.in_cluster, ..Server::default() };
    let (mut answers, mut gone) = (Vec::new(), HashSet::new());
    let (mut questions, mut facts, mut messages) = (0, 0, Vec::new());
    let (listen, mut listens) = Pending::new(Step::new("k".into(), Action::Listen));
    wire.send(vec![listen], Vec::new(), terms, now);
    let mut is_over = false;
    let mut bring = |wire: &mut Wire, server: &mut Server, count: usize| {
        let bytes: Vec<u8> = server.says.drain(..count.min(server.says.len())).collect();
        let heard = wire.receive(&bytes, terms, now);
        let is_over = heard.is_err();
        let heard = heard.unwrap_or_default();
        facts += heard.facts.len();
        messages.extend(heard.messages);
        is_over
    };
    for event in events {
        match event {
            Event::Ask { steps, abandoned, question } if wire.takes_more(terms) => {
                let mut asked = Vec::new();
                for place in 0..*steps {
                    let number = answers.len();
                    let (pending, answer) = pending(number, scene.in_cluster);
                    asked.push(pending);
                    if *abandoned == Some(place) {
                        gone.insert(number);
                    }
                    answers.push(Some(answer).filter(|_| *abandoned != Some(place)));
                }
                questions += usize::from(*question);
                let question = question.then(|| (Topic::Info, redis::cmd("INFO")));
                wire.send(asked, question.into_iter().collect(), terms, now);
            }
            Event::Ask { .. } => {}
            Event::Take(count) => {
                let count = (*count).min(wire.unsent().len());
                server.heard.add(&wire.unsent()[..count]);
                wire.sent(count);
            }
            Event::Serve(mood) => drop(server.serve(*mood)),
            Event::Publish => server.publish(),
            Event::Bring(count) => is_over = bring(&mut wire, &mut server, *count),
        }
        if is_over {
            break;
        }
    }
    while scene.ends_well && !is_over && !(wire.is_quiet() && server.says.is_empty()) {
        server.heard.add(wire.unsent());
        wire.sent(wire.unsent().len());
        while server.serve(Mood::Willing) {}
        is_over = bring(&mut wire, &mut server, usize::MAX);
    }
    let published = server.published.unwrap_or_default();
    if scene.ends_well && !is_over && (facts, messages.len()) != (questions, published) {
        let heard = messages.len();
        return Err(format!("{facts} of {questions} facts and {heard} of {published} messages"));
    }
    if messages.iter().enumerate().any(|(at, text)| *text != at.to_string().into_bytes()) {
        return Err(format!("the messages are {messages:?}"));
    }
    wire.end(Cause::hung_up());
    match listens.try_recv().map_err(|error| format!("no answer to who listens: {error}"))? {
        Err(Error::Unsupported(_)) if !scene.hears => {}
        Ok(_) if scene.hears => {}
        Err(Error::Unknown(_)) if scene.hears && !scene.ends_well => {}
        answer => return Err(format!("who listens was told {answer:?}")),
    }

    let places: HashSet<usize> = server.done.iter().copied().collect();
    if places.len() < server.done.len() {
        return Err(format!("something was done twice: {:?}", server.done));
    }
    if !server.has_refused && !scene.in_cluster && !server.done.is_sorted() {
        return Err(format!("the order was not kept: {:?}", server.done));
    }
    if let Some(number) = gone.iter().find(|number| places.contains(number)) {
        return Err(format!("{number} was done for nobody"));
    }
    let proven: HashSet<usize> = server.done[..server.proven].iter().copied().collect();
    for (number, answer) in answers.iter_mut().enumerate() {
        let Some(answer) = answer else { continue };
        let answer =
            answer.try_recv().map_err(|error| format!("{number} has no answer: {error}"))?;
        let is_done = places.contains(&number);
        let is_right = match &answer {
            Ok(Value::Int(said)) => is_done && *said == number as i64 + 2,
            Ok(Value::BulkString(said)) => {
                let is_proven = !scene.proves || proven.contains(&number);
                is_done && is_proven && *said == number.to_string().into_bytes()
            }
            Err(Error::Unknown(_)) => !scene.ends_well,
            Err(Error::NotReplicated { .. }) => is_done && scene.proves && grants(number),
            Err(_) => !is_done,
            Ok(_) => false,
        };
        if !is_right {
            let done = if is_done { "done" } else { "not done" };
            return Err(format!("{number} was {done}, and the answer is {answer:?}"));
        }
    }
    Ok(())
}

#[test]
fn every_step_gets_its_own_answer_and_what_may_have_been_done_is_never_called_undone() {
    let is_long = std::env::var_os("LONG").is_some();
    let cases = if is_long { 5_000_000 } else { 500 };
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner = match is_long {
        true => TestRunner::new(config),
        false => TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha)),
    };
    let events = prop::collection::vec(event(), 1..60);
    let outcome = runner.run(&(scene(), events), |(scene, events)| {
        play(scene, &events).map_err(TestCaseError::fail)
    });
    outcome.unwrap_or_else(|fault| panic!("{fault}"));
}
