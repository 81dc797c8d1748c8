//! How long a call bears trouble with the server before it gives up.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::{Error, Result};

/// The pause after the first failure; each further failure doubles it.
pub const FIRST_PAUSE: Duration = Duration::from_millis(25);

/// The longest pause, so that a server that is back is noticed within a second.
pub const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The least time to wait for the store: one in this process has a patience of zero, but still
/// takes a moment to answer. A store that takes longer counts as silent.
pub const LEAST: Duration = Duration::from_secs(1);

/// What one call has gone through since the server last answered it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Patience {
    limit: Duration,
    /// How often the pause was doubled.
    doubled: u8,
    /// Whether the server has answered the call.
    has_answer: bool,
    /// Boxed, because most calls have none.
    trouble: Option<Box<Trouble>>,
}

/// A series of failures without an answer in between.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Trouble {
    /// When the first try that failed began.
    pub since: Instant,
    /// The error that sums it up.
    pub error: Error,
}

impl Trouble {
    /// The error for a caller that waited behind the one that had the trouble.
    pub fn into_error_of_another(self) -> Error {
        match self.error {
            // Nothing was sent for this caller.
            Error::Unknown(cause) => Error::Unreachable(cause),
            error => error,
        }
    }
}

impl Patience {
    /// Bears trouble that lasts less than `limit`.
    pub fn new(limit: Duration) -> Self {
        Patience { limit, doubled: 0, has_answer: false, trouble: None }
    }

    /// The current trouble, if any.
    pub fn trouble(&self) -> Option<&Trouble> {
        self.trouble.as_deref()
    }

    /// The error that sums it up, if there is trouble.
    pub fn error(&self) -> Option<Error> {
        self.trouble().map(|trouble| trouble.error.clone())
    }

    /// Redis answered, so earlier failures no longer count.
    pub fn rest(&mut self) {
        self.doubled = 0;
        self.has_answer = true;
        self.trouble = None;
    }

    /// How long it waits for an answer before it gives up.
    pub fn limit(&self) -> Duration {
        self.limit.max(LEAST)
    }

    /// Takes over the `trouble` that another caller had while this one, which began at `began`,
    /// waited for its turn. Returns the error if that is more than this one bears.
    pub fn share(&mut self, trouble: Trouble, began: Instant, now: Instant) -> Result<()> {
        let own = self.trouble.take();
        let since = trouble.since.max(began);
        let since = own.as_ref().map_or(since, |own| own.since.min(since));
        let error = match own.map(|own| own.error) {
            // What became of its own try is no better known.
            Some(error @ Error::Unknown(_)) => error,
            _ => trouble.into_error_of_another(),
        };
        self.trouble = Some(Box::new(Trouble { since, error }));
        self.check(now)
    }

    /// Notes that a try that began at `tried` failed. Returns the error if another try is useless:
    /// the error is final, or the trouble has lasted too long. A call that was answered before also
    /// bears what [passes](Error::is_passing).
    pub fn note(&mut self, error: Error, tried: Instant, now: Instant) -> Result<()> {
        let is_borne = if self.has_answer { error.is_passing() } else { error.is_transient() };
        if !is_borne {
            return Err(error);
        }
        let trouble = self
            .trouble
            .get_or_insert_with(|| Box::new(Trouble { since: tried, error: error.clone() }));
        // Once the outcome of one try is unknown, no later failure to connect makes it known.
        if !matches!(trouble.error, Error::Unknown(_)) {
            trouble.error = error;
        }
        self.check(now)
    }

    /// How long to wait before the next try. `end`: of the call, if it has one. `jitter`, a number from 0 to 1, keeps
    /// many processes from coming back in the same instant.
    pub fn pause(&mut self, now: Instant, end: Option<Instant>, jitter: f64) -> Duration {
        let longest = (FIRST_PAUSE * (1 << self.doubled)).min(LONGEST_PAUSE);
        if longest < LONGEST_PAUSE {
            self.doubled += 1;
        }
        let pause = longest.mul_f64(0.5 + jitter / 2.0);
        let left = self.left(now);
        // Tries come closer together towards the end, or a server that is back by then would not be noticed.
        let until_end = end.map_or(left, |end| left.min(end.saturating_duration_since(now)));
        pause.min((until_end / 2).max(FIRST_PAUSE)).min(left)
    }

    /// Waits for the [`pause`](Self::pause).
    pub async fn wait(&mut self) {
        let pause = self.pause(Instant::now(), None, rand::random());
        sleep(pause).await;
    }

    /// [`note`](Self::note), then [`wait`](Self::wait).
    pub async fn bear(&mut self, error: Error, tried: Instant) -> Result<()> {
        self.note(error, tried, Instant::now())?;
        self.wait().await;
        Ok(())
    }

    fn check(&self, now: Instant) -> Result<()> {
        match &self.trouble {
            Some(trouble) if self.left(now).is_zero() => Err(trouble.error.clone()),
            _ => Ok(()),
        }
    }

    /// For how long it bears the current trouble still.
    pub fn left(&self, now: Instant) -> Duration {
        let since = self.trouble.as_ref().map_or(now, |trouble| trouble.since);
        self.limit.saturating_sub(now - since)
    }
}

/// The factor by which the pauses between tries to undo grow. A lost attempt can reach the server
/// late, so one look is not enough; seven looks in 30 s are.
const GROWTH: u32 = 3;
const FIRST_UNDO_PAUSE: Duration = Duration::from_millis(50);

/// The longest pause while there is no answer, or a refusal that passes: whoever asks for the lock waits for a server that is back to be
/// told.
const LONGEST_UNDO_PAUSE: Duration = Duration::from_millis(250);

/// The same at one of several stores, without which the others can decide.
const LONGEST_UNDO_PAUSE_OF_VOTE: Duration = Duration::from_secs(2);

/// How long to go on where nobody knows when it ends by itself: a lock whose ttl another process may have set, or a
/// place in a queue.
pub const RELEASE_FOR: Duration = Duration::from_secs(60);

/// The undoing of one attempt.
#[derive(Debug)]
pub struct Undo {
    since: Instant,
    ttl: Duration,
    /// For how long steps that fail are tried again.
    tried_for: Duration,
    /// The longest pause after a step that has failed.
    longest_pause: Duration,
    lost: bool,
    found: Duration,
    failed: Duration,
}

impl Undo {
    /// Undoes what lasts for `ttl` from now at most.
    ///
    /// `lost`: an attempt was never answered, so it may still be carried out after a step that
    /// found nothing to undo, or after another attempt.
    pub fn new(ttl: Duration, lost: bool) -> Self {
        Undo {
            since: Instant::now(),
            ttl,
            tried_for: ttl,
            longest_pause: LONGEST_UNDO_PAUSE,
            lost,
            found: FIRST_UNDO_PAUSE,
            failed: FIRST_UNDO_PAUSE,
        }
    }

    /// The same for one who may have a place in the queue, which does not end with the ttl.
    pub fn of_place(ttl: Duration, lost: bool) -> Self {
        Undo { tried_for: ttl.max(RELEASE_FOR), ..Undo::new(ttl, lost) }
    }

    /// The same at one of several stores.
    pub fn of_vote(ttl: Duration, lost: bool) -> Self {
        Undo { longest_pause: LONGEST_UNDO_PAUSE_OF_VOTE, ..Undo::new(ttl, lost) }
    }

    /// Makes one step, whatever comes of it.
    pub fn once() -> Self {
        Undo::new(Duration::ZERO, false)
    }

    /// Takes the outcome of a step, which has undone something, found nothing, or failed. Returns
    /// whether another one is needed, after the pause before it.
    pub async fn goes_on(&mut self, step: Result<bool>) -> bool {
        let limit = if step.is_ok() { self.ttl } else { self.tried_for };
        let pause = match step {
            Ok(_) if !self.lost => return false,
            Ok(_) => &mut self.found,
            // A refusal that will not pass by itself is worth no more than a look now and then.
            Err(error) if !error.is_passing() => &mut self.found,
            Err(_) => {
                // If the connection broke, the attempt may have been on it, too, and be carried out
                // late.
                self.lost = true;
                &mut self.failed
            }
        };
        if self.since.elapsed() >= limit {
            return false;
        }
        sleep(*pause).await;
        *pause = pause.saturating_mul(GROWTH).min(limit);
        self.failed = self.failed.min(self.longest_pause);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Cause;

    const LIMIT: Duration = Duration::from_secs(10);

    fn unreachable() -> Error {
        Error::Unreachable(Cause::new("refused"))
    }

    #[tokio::test(start_paused = true)]
    async fn trouble_is_borne_up_to_its_limit_with_few_tries() {
        let mut patience = Patience::new(LIMIT);
        let started = Instant::now();

        let mut tries = 1;
        while patience.bear(unreachable(), Instant::now()).await.is_ok() {
            tries += 1;
        }

        assert_eq!(started.elapsed().as_secs(), LIMIT.as_secs());
        assert!((10..40).contains(&tries), "{tries} tries");
    }

    #[test]
    fn the_last_try_comes_just_before_the_end() {
        let (mut patience, mut now) = (Patience::new(LIMIT), Instant::now());
        let end = now + Duration::from_secs(2);

        let mut last = now;
        while now < end {
            last = now;
            patience.note(unreachable(), now, now).unwrap();
            now += patience.pause(now, Some(end), 1.0);
        }

        assert!(end - last <= 2 * FIRST_PAUSE, "{:?} before the end", end - last);
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_makes_patience_whole_again() {
        let mut patience = Patience::new(LIMIT);
        while patience.bear(unreachable(), Instant::now()).await.is_ok() {}

        patience.rest();

        assert!(patience.trouble().is_none());
        assert!(patience.bear(unreachable(), Instant::now()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_not_forgotten_when_the_connection_then_fails() {
        let mut patience = Patience::new(LIMIT);
        let unknown = Error::Unknown(Cause::new("reset"));
        patience.bear(unknown, Instant::now()).await.unwrap();

        let last = loop {
            if let Err(error) = patience.bear(unreachable(), Instant::now()).await {
                break error;
            }
        };

        assert_eq!(last.code(), "ERR_LOCK_UNKNOWN");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_not_forgotten_when_another_caller_then_has_trouble() {
        let mut patience = Patience::new(LIMIT);
        let unknown = Error::Unknown(Cause::new("reset"));
        patience.bear(unknown.clone(), Instant::now()).await.unwrap();
        let trouble = Trouble { since: Instant::now(), error: unreachable() };

        patience.share(trouble, Instant::now(), Instant::now()).unwrap();

        assert_eq!(patience.trouble().map(|trouble| &trouble.error), Some(&unknown));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_not_borne_at_all() {
        let refusal = Error::Redis { code: "NOPERM".into(), message: String::new() };

        let borne = Patience::new(LIMIT).bear(refusal.clone(), Instant::now()).await;

        assert_eq!(borne, Err(refusal));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_that_passes_is_borne_once_the_server_has_answered() {
        let refusal = Error::Redis { code: "NOREPLICAS".into(), message: String::new() };
        let mut patience = Patience::new(LIMIT);
        assert_eq!(patience.bear(refusal.clone(), Instant::now()).await, Err(refusal.clone()));

        patience.rest();

        assert_eq!(patience.bear(refusal, Instant::now()).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_try_that_took_as_long_as_the_limit_is_the_only_one() {
        let mut patience = Patience::new(LIMIT);
        let tried = Instant::now();
        sleep(LIMIT).await;

        assert_eq!(patience.note(unreachable(), tried, Instant::now()), Err(unreachable()));
    }

    #[tokio::test(start_paused = true)]
    async fn trouble_of_others_counts_from_when_one_began_to_wait() {
        let trouble = Trouble { since: Instant::now(), error: unreachable() };
        sleep(LIMIT / 2).await;
        let began = Instant::now();
        sleep(LIMIT / 2).await;
        let now = Instant::now();

        assert_eq!(Patience::new(LIMIT).share(trouble.clone(), began, now), Ok(()));
        assert_eq!(Patience::new(LIMIT).share(trouble, began - LIMIT, now), Err(unreachable()));
    }
}
