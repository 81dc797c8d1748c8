//! One question to all members, whose answers come one by one.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::select;
use tokio::time::Instant;

use super::node::QuorumNode;
use crate::backend::Backend;
use crate::error::Result;
use crate::task::{deadline_passed, in_background};

/// One question to all members. Dropping it forgets those that have not answered.
pub struct Round<B: Backend, T> {
    members: Arc<[Arc<QuorumNode<B>>]>,
    /// Those that have not answered, each with its step.
    asked: Vec<(usize, Answering<T>)>,
    /// Answers that have not been returned yet.
    answers: VecDeque<(usize, Result<T>)>,
    /// How many of those that have not answered were reported as failed, because the time is over.
    given_up: usize,
    limit: Duration,
    node_timeout: Duration,
    started: Instant,
}

type Answering<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

impl<B: Backend, T: Send + 'static> Round<B, T> {
    /// Carries out `step` on each of `members`. Waits for answers for as long as `limit`; a member
    /// that takes longer than `node_timeout` is left alone for a while.
    pub fn new<F>(
        members: Arc<[Arc<QuorumNode<B>>]>,
        node_timeout: Duration,
        limit: Duration,
        step: impl Fn(Arc<QuorumNode<B>>) -> F,
    ) -> Self
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let ask = |(number, member): (usize, &Arc<QuorumNode<B>>)| -> (usize, Answering<T>) {
            (number, Box::pin(step(member.clone())))
        };
        let asked = members.iter().enumerate().map(ask).collect();
        let (answers, started) = (VecDeque::new(), Instant::now());
        Round { members, asked, answers, given_up: 0, limit, node_timeout, started }
    }

    /// The next answer, with the number of its member. When the time is over, members that have not
    /// answered count as failed. `None`: there are no more answers.
    pub async fn next(&mut self) -> Option<(usize, Result<T>)> {
        let ends = self.started + self.limit;
        if self.given_up == 0
            && let Some(answer) = self.answer_until(ends).await
        {
            return answer;
        }
        let (number, _) = self.asked.get(self.given_up)?;
        self.given_up += 1;
        let member = &self.members[*number];
        if self.limit >= self.node_timeout {
            member.mark_unresponsive(self.node_timeout);
        }
        Some((*number, Err(member.timeout_error(self.limit))))
    }

    /// The [next](Self::next) answer, if it is known until then.
    async fn answer_until(&mut self, end: Instant) -> Option<Option<(usize, Result<T>)>> {
        select! {
            biased;
            answer = poll_fn(|context| self.poll(context)) => Some(answer),
            () = deadline_passed(end) => None,
        }
    }

    /// Whether the member may still answer.
    pub fn is_open(&self, number: usize) -> bool {
        self.asked.iter().any(|(asked, _)| *asked == number)
    }

    /// Stops waiting for the other answers; they are passed to `then` in the background.
    pub fn leave(mut self, then: impl Fn(&Arc<QuorumNode<B>>, Result<T>) + Send + 'static) {
        let members = self.members.clone();
        let tell = move |(number, answer): (usize, _)| then(&members[number], answer);
        if self.asked.is_empty() {
            return self.answers.into_iter().for_each(tell);
        }
        in_background(async move {
            let overdue = self.started + self.node_timeout;
            loop {
                match self.answer_until(overdue).await {
                    Some(Some(answer)) => tell(answer),
                    Some(None) => return,
                    None => break,
                }
            }
            for (number, _) in &self.asked {
                self.members[*number].mark_unresponsive(self.node_timeout);
            }
            while let Some(answer) = poll_fn(|context| self.poll(context)).await {
                tell(answer);
            }
        });
    }

    /// Polls every member before it returns an answer, so that all of them are asked.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<(usize, Result<T>)>> {
        let Round { asked, answers, .. } = self;
        asked.retain_mut(|(number, step)| match step.as_mut().poll(context) {
            Poll::Ready(answer) => {
                answers.push_back((*number, answer));
                false
            }
            Poll::Pending => true,
        });
        match answers.pop_front() {
            None if !asked.is_empty() => Poll::Pending,
            answer => Poll::Ready(answer),
        }
    }
}
