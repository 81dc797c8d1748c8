//! Claims on several locks, to get all of them in one step or none.

use super::{Claim, Stake};
use crate::backend::{AcquiredAll, Backend};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::Grant;
use crate::waiters::Waiters;

/// The outcome of an attempt to acquire several locks at once.
#[derive(Debug)]
pub enum Attempts {
    /// All are ours.
    Held(Grant),
    /// Somebody else holds the lock with this index, or comes first for it.
    Taken(usize),
}

impl<B: Backend> Claim<B> {
    /// Notes that the store has said of another lock of the same call that it is taken.
    pub fn was_refused_another(&mut self) {
        self.is_taken = true;
    }

    /// Asks for the locks of all `claims`, to get all or none; as often as
    /// [`attempt`](Self::attempt) does, and not while the store settles.
    pub async fn attempt_all(claims: &mut [Self]) -> Result<Attempts> {
        loop {
            let Some(first) = claims.first() else { return Ok(Attempts::Taken(0)) };
            first.settled().await?;
            let waiting = first.waiting.clone();
            let attempts = Self::ask_for_all(claims, &waiting).await?;
            if let Some(attempts) = attempts.filter(|_| waiting.grace_period_error().is_none()) {
                return Ok(attempts);
            }
        }
    }

    /// Returns `None` if the grant was stale.
    async fn ask_for_all(claims: &mut [Self], waiting: &Waiters<B>) -> Result<Option<Attempts>> {
        let wanted: Vec<_> =
            claims.iter().map(|claim| (claim.key.clone(), claim.waiter.clone())).collect();
        let sent = BootInstant::now();
        let before: Vec<Stake> = claims.iter_mut().map(|claim| claim.asks(sent)).collect();
        let answer = waiting.backend().acquire_all(&wanted).await;
        if let Ok(answer) = &answer {
            let is_taken = !matches!(answer, AcquiredAll::Held(_));
            claims.iter_mut().for_each(|claim| claim.hears(is_taken));
        }
        let answer = match answer {
            Ok(AcquiredAll::Held(token)) => {
                let ttl = wanted.iter().map(|(_, waiter)| waiter.ttl).min().unwrap_or_default();
                let grant = Grant { token: Some(token), since: sent, ttl };
                let Some(first) = claims.first_mut() else { return Ok(None) };
                return Ok(first.is_in_time(&grant)?.then_some(Attempts::Held(grant)));
            }
            Ok(AcquiredAll::Busy(number)) => Ok(Some(Attempts::Taken(number))),
            Err(error) => Err(error),
        };
        for (claim, before) in claims.iter_mut().zip(before) {
            claim.stake = match &answer {
                Ok(_) => before,
                Err(error) => before.after(error),
            };
        }
        answer
    }
}
