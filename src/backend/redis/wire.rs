//! What is said over one connection, without the connection: steps, bytes that have arrived and the time go
//! in; bytes to send and answers come out. The tokio thread and JavaScript's thread both speak through this.
//!
//! It never asks what time it is and never blocks, so every order of events can be tried.
//!
//! **A server that was a replica at the greeting is only asked to read.** It may be behind, and it may become the primary
//! without a word, and grant locks before anybody here knows that it has taken over. Only another greeting finds that out.

use std::collections::VecDeque;
use std::time::Duration;

use redis::{Cmd, PushKind, Value};

use super::batch::{Batch, Sender};
use super::pending::{self, Pending};
use super::reply::Replies;
use super::script::{self, Dialect};
use super::server::Topic;
use super::settings::Replication;
use super::step::{Action, Step};
use crate::backend::Text;
use crate::clock::Moment;
use crate::error::{Cause, Error};
use crate::key::Slot;

mod terms;

pub use terms::Terms;

/// A server that is busy for a moment answers in this time. After it, and after twice the time that the last
/// answer took, the connection may be dead; and after the longest in any case.
const PATIENCE: Duration = Duration::from_millis(500);
const LONGEST_PATIENCE: Duration = Duration::from_secs(2);

/// A long command has this much more time for each kilobyte: the system takes it long before it has arrived.
const PER_KILOBYTE: Duration = Duration::from_millis(10);

/// What is sent this shortly after a connection was opened may be the reason for it: it was tried before.
const OPENED_FOR: Duration = Duration::from_millis(100);

/// What is under way on one connection.
#[derive(Debug, Default)]
pub struct Wire {
    replies: Replies,
    /// Whether scripts must be sent with their text.
    in_full: bool,
    /// Commands that have no reply yet, in the order they were sent.
    in_flight: VecDeque<Sent>,
    /// How many of them left before steps that had to be sent again, and the locks that these may free.
    ahead: usize,
    resent: Vec<Text>,
    /// What was granted, and does not count before there is a proof.
    unproven: Vec<(Pending, Value)>,
    /// What the system has not taken yet.
    unsent: Vec<u8>,
    /// When it was opened.
    since: Option<Moment>,
    /// When something was last sent, and when something last arrived.
    spoke: Option<Moment>,
    heard: Option<Moment>,
    /// How long the last answer took.
    took: Duration,
    /// When the server answered over another connection, if nothing has arrived here since.
    answers_others: Option<Moment>,
    is_refused: bool,
    /// Whether the server was a replica at the greeting.
    is_replica: bool,
    /// Whether the server may speak without being asked.
    hears: bool,
    /// Whether it does, when there is a message.
    listens: bool,
}

/// A command that has no reply yet.
#[derive(Debug)]
struct Sent {
    awaits: Awaits,
    at: Moment,
    kilobytes: u32,
}

/// What the reply to a command means.
#[derive(Debug)]
enum Awaits {
    Nothing,
    Answers { batch: Batch, in_full: bool, needs_proof: bool },
    Proof(Replication),
    Fact(Topic),
}

/// What has arrived besides answers.
#[derive(Debug, Default)]
pub struct Heard {
    /// The replies to questions.
    pub facts: Vec<(Topic, Value)>,
    /// The texts of messages.
    pub messages: Vec<Vec<u8>>,
}

impl Wire {
    /// A connection on which the greeting is done `now`. `hears`: messages may come between the replies.
    pub fn new(hears: bool, is_replica: bool, now: Moment) -> Self {
        Wire { hears, is_replica, since: Some(now), spoke: Some(now), ..Wire::default() }
    }

    /// Sends the steps together, and behind them, which they must not delay, the questions.
    pub fn send(
        &mut self,
        mut steps: Vec<Pending>,
        questions: Vec<(Topic, Cmd)>,
        terms: Terms<'_>,
        now: Moment,
    ) {
        // A caller that gave up in the meantime must not be granted anything.
        steps.retain(|pending| !pending.answer.is_closed());
        if !self.hears {
            let unheard = Error::Unsupported(Cause::new("messages need a connection of their own"));
            let listens = |pending: &mut Pending| matches!(pending.step.action, Action::Listen);
            pending::fail(steps.extract_if(.., listens), &unheard);
        }
        if terms.is_divided {
            pending::by_slot(&mut steps);
        }
        let refused = steps.extract_if(.., |one| self.is_replica && one.step.writes()).collect();
        let mut batches = Batch::of(steps);
        batches.append(&mut Batch::of(refused));
        self.write(batches, self.in_full, questions, terms, now);
    }

    fn write(
        &mut self,
        batches: Vec<Batch>,
        in_full: bool,
        questions: Vec<(Topic, Cmd)>,
        terms: Terms<'_>,
        now: Moment,
    ) {
        let proof = terms.replication.filter(|_| batches.iter().any(Batch::grants));
        let dialect = Dialect { in_full, ..terms.dialect };
        for mut batch in batches {
            if batch.is_asking() {
                self.command(&redis::cmd("ASKING"), Awaits::Nothing, now);
            }
            // A command that does nothing keeps its place, so that it is refused in its turn.
            let is_refused = self.is_replica && batch.writes();
            let command = if is_refused { script::nothing() } else { batch.command(dialect) };
            let needs_proof = proof.is_some();
            self.command(&command, Awaits::Answers { batch, in_full, needs_proof }, now);
        }
        for (topic, question) in questions {
            self.command(&question, Awaits::Fact(topic), now);
        }
        if let Some(proof) = proof {
            self.command(&proof.wait(), Awaits::Proof(*proof), now);
        }
    }

    fn command(&mut self, command: &Cmd, awaits: Awaits, at: Moment) {
        let before = self.unsent.len();
        command.write_packed_command(&mut self.unsent);
        let kilobytes = ((self.unsent.len() - before) / 1000) as u32;
        self.in_flight.push_back(Sent { awaits, at, kilobytes });
        self.spoke = Some(at);
    }

    /// What has to be sent now.
    pub fn unsent(&self) -> &[u8] {
        &self.unsent
    }

    /// Notes that the system took so many bytes of what is [unsent](Self::unsent).
    pub fn sent(&mut self, count: usize) {
        if count == self.unsent.len() {
            // A burst must not keep its memory.
            self.unsent = Vec::new();
        } else {
            self.unsent.drain(..count);
        }
    }

    /// Takes bytes that have arrived, hands out the answers in them, and returns the rest. An error says why the
    /// connection is of no more use.
    pub fn receive(&mut self, bytes: &[u8], terms: Terms<'_>, now: Moment) -> Result<Heard, Cause> {
        (self.heard, self.answers_others) = (Some(now), None);
        self.replies.add(bytes);
        let (mut heard, mut again) = (Heard::default(), Vec::new());
        let (oldest, count) = (self.in_flight.front().map(|sent| sent.at), self.in_flight.len());
        let understood = self.hand_out(terms, &mut heard, &mut again);
        if let Some(asked) = oldest.filter(|_| self.in_flight.len() < count) {
            self.took = now - asked;
        }
        if !again.is_empty() {
            self.write(again, true, Vec::new(), terms, now);
        }
        understood?;
        if self.is_refused && self.is_quiet() {
            return Err(Cause::new("the server refuses what comes over this connection"));
        }
        Ok(heard)
    }

    fn hand_out(
        &mut self,
        terms: Terms<'_>,
        heard: &mut Heard,
        again: &mut Vec<Batch>,
    ) -> Result<(), Cause> {
        let opened_again = self.since.filter(|since| terms.refused.is_some_and(|at| *since >= at));
        while let Some(reply) = self.replies.next()? {
            match reply {
                Value::Push { kind: PushKind::Message, mut data } => {
                    if let Some(Value::BulkString(text)) = data.pop() {
                        heard.messages.push(text);
                    }
                    continue;
                }
                // This is how the server answers who wants to hear messages.
                Value::Push { kind: PushKind::Subscribe, .. } => self.listens = true,
                Value::Push { .. } => continue,
                _ => {}
            }
            match self.ahead.checked_sub(1) {
                Some(ahead) => self.ahead = ahead,
                None => self.resent.clear(),
            }
            let sent = self.in_flight.pop_front();
            let is_only = sent
                .as_ref()
                .zip(opened_again)
                .is_some_and(|(sent, since)| sent.at <= since + OPENED_FOR);
            match sent.map(|sent| sent.awaits) {
                Some(Awaits::Answers { batch, .. }) if batch.is_misheard(&reply) => {
                    return Err(Cause::new("its messages would look like replies"));
                }
                Some(Awaits::Answers { batch, .. }) if self.is_replica && batch.writes() => {
                    self.is_refused = true;
                    batch.refuse(is_only);
                }
                Some(Awaits::Answers { batch, in_full, needs_proof }) => {
                    let sender = Sender { is_replica: terms.is_replica, is_only };
                    let replied = batch.replied(reply, in_full, sender, needs_proof, &self.resent);
                    if !replied.again.is_empty() {
                        self.ahead = self.in_flight.len();
                        self.resent.extend(replied.again.iter().flat_map(Batch::frees));
                    }
                    self.in_full |= replied.in_full_only;
                    self.is_refused |= replied.is_over;
                    self.unproven.extend(replied.unproven);
                    again.extend(replied.again);
                }
                Some(Awaits::Proof(replication)) => {
                    let proven = replication.check(reply);
                    for (pending, answer) in self.unproven.drain(..) {
                        // A caller that is gone needs no answer.
                        let _ = pending.answer.send(proven.clone().map(|()| answer));
                    }
                }
                Some(Awaits::Fact(topic)) => heard.facts.push((topic, reply)),
                Some(Awaits::Nothing) => {}
                None => return Err(Cause::new("the server sent a reply to nothing")),
            }
        }
        Ok(())
    }

    /// Whether the server refuses everything that comes over this connection.
    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Whether the server was a replica at the greeting.
    pub fn is_replica(&self) -> bool {
        self.is_replica
    }

    /// Whether messages reach this connection.
    pub fn listens(&self) -> bool {
        self.listens
    }

    /// Whether nothing is under way.
    pub fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether more may be sent now. The server does nothing else on a connection while it waits for
    /// replicas: what comes in the meantime leaves together, with one proof for all of it.
    pub fn takes_more(&self, terms: Terms<'_>) -> bool {
        !self.is_refused && (terms.replication.is_none() || self.is_quiet())
    }

    /// Whether nothing is under way, and the next step needs a new connection: the network may have
    /// [forgotten](Terms::forgotten) this one, or it leads to a replica though a later one has found the primary.
    pub fn is_spent(&self, terms: Terms<'_>, now: Moment) -> bool {
        let is_forgotten = terms.forgotten.is_some_and(|after| self.silence(now) >= after);
        self.is_quiet() && (is_forgotten || self.is_replica && !terms.is_replica)
    }

    /// How long nothing was sent.
    pub fn silence(&self, now: Moment) -> Duration {
        self.spoke.map_or(Duration::ZERO, |spoke| now - spoke)
    }

    /// The steps that are under way.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        let batches = self.in_flight.iter().filter_map(|sent| match &sent.awaits {
            Awaits::Answers { batch, .. } => Some(batch),
            _ => None,
        });
        batches.flat_map(Batch::steps)
    }

    /// Whether the server is silent for so long that the connection may be dead. If so, somebody has to
    /// find out whether it answers [over another one](Self::answers_others).
    pub fn is_silent(&self, now: Moment) -> bool {
        self.in_flight.front().is_some_and(|oldest| {
            let since = self.heard.map_or(oldest.at, |heard| heard.max(oldest.at));
            let patience = (2 * self.took).clamp(PATIENCE, LONGEST_PATIENCE);
            now - since >= patience + oldest.kilobytes * PER_KILOBYTE + oldest.awaits.pause()
        })
    }

    /// The slot of the oldest step that has no answer, if steps go by slot.
    pub fn silent_slot(&self) -> Option<Slot> {
        let Awaits::Answers { batch, .. } = &self.in_flight.front()?.awaits else { return None };
        batch.route().map(|route| route.slot)
    }

    /// Notes that the server has just answered over another connection. What it said here before may have
    /// arrived by now, so this counts only for a [check](Self::check) as of now or later.
    pub fn answers_others(&mut self, now: Moment) {
        self.answers_others = self.answers_others.or(self.is_silent(now).then_some(now));
    }

    /// An error says why there is nothing to wait for any more: a reply takes longer than `limit`, or the
    /// server has answered others.
    pub fn check(&self, limit: Duration, now: Moment) -> Result<(), Cause> {
        let Some(oldest) = self.in_flight.front() else { return Ok(()) };
        if now - oldest.at >= limit + oldest.awaits.pause() {
            return Err(Cause::timeout("no reply", limit));
        }
        match self.answers_others {
            Some(at) if at <= now => Err(Cause::new("no reply, though the server answers others")),
            _ => Ok(()),
        }
    }

    /// Fails what is under way: nobody knows what became of it.
    pub fn end(self, cause: Cause) {
        let error = Error::Unknown(cause);
        for sent in self.in_flight {
            if let Awaits::Answers { batch, .. } = sent.awaits {
                batch.fail(&error);
            }
        }
        pending::fail(self.unproven.into_iter().map(|(pending, _)| pending), &error);
    }
}

impl Awaits {
    /// How long the server may do nothing before it replies.
    fn pause(&self) -> Duration {
        match self {
            Awaits::Proof(replication) => replication.timeout,
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests;
