//! What people ask about locks and their store, and how they free a lock that is in the way.

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesOrdered;
use tokio::time::{Instant, timeout};

use super::Locker;
use super::chunks::portions;
use crate::backend::{Backend, Holder, Listing, Mode, Text};
use crate::error::{Error, Result};
use crate::retry::{LEAST, Patience};

/// So many portions of a survey are asked for at a time: the store need not wait for us between two.
const UNDER_WAY: usize = 3;

/// The answer to the step, which is repeated for as long as patience bears its failures.
macro_rules! patiently {
    ($locker:expr, $step:expr) => {{
        let mut patience = Patience::new($locker.patience);
        loop {
            let asked = Instant::now();
            match $step.await {
                Ok(answer) => break answer,
                Err(error) => patience.bear(error, asked).await?,
            }
        }
    }};
}

impl<B: Backend> Locker<B> {
    /// Who holds `key` now, if anybody.
    pub async fn read(&self, key: &Text) -> Result<Option<Holder>> {
        Ok(patiently!(self, self.backend().read(key)))
    }

    /// Tells who holds and who waits for the keys that begin with `prefix`, some at a time. Earlier
    /// calls of this process have asked for their locks by then, and those that were aborted have left.
    pub async fn survey(&self, prefix: &str, mut tell: impl FnMut(Vec<Listing>)) -> Result<()> {
        self.those_in_line_ask().await;
        self.undone().await;
        let mut keys = patiently!(self, self.backend().names(prefix));
        // Those of one part of the store share scripts.
        keys.sort_by_cached_key(|key| (self.backend().part(key), key.clone()));
        keys.dedup();
        let mut under_way = FuturesOrdered::new();
        for some in portions(&keys) {
            under_way.push_back(self.list(some));
            if under_way.len() == UNDER_WAY
                && let Some(listings) = under_way.next().await
            {
                tell(listings?);
            }
        }
        while let Some(listings) = under_way.next().await {
            tell(listings?);
        }
        Ok(())
    }

    /// Waits until the store has been told what callers have given up; not for long, since it may say nothing.
    pub async fn undone(&self) {
        let _ = timeout(LEAST, self.callers().untried().closed()).await;
    }

    /// Who holds and who waits for `keys`, without those for which nobody does.
    pub async fn list(&self, keys: &[Text]) -> Result<Vec<Listing>> {
        // A majority may be undecided while a lock changes hands, so each name is tried again by itself.
        let together = if self.backend().is_majority() { 1 } else { usize::MAX };
        let list = async |some| Result::Ok(patiently!(self, self.backend().list(some)));
        let listings = try_join_all(keys.chunks(together).map(list)).await?.into_iter().flatten();
        Ok(listings.filter(|one| !(one.holders.is_empty() && one.waiters.is_empty())).collect())
    }

    /// Frees a key, whoever holds it, and tells the holders. Returns `false` if nobody holds it.
    pub async fn force_release(&self, key: &Text) -> Result<bool> {
        let last = self.holds().last_token(key);
        let released = patiently!(self, async {
            match self.waiting.force(key).await {
                // A second try might take the lock from the waiter that got it by the first.
                Err(error @ Error::Unknown(_)) => Ok(Err(error)),
                answer => answer.map(Ok),
            }
        });
        self.holds().robbed(key, last.filter(|_| released.is_ok()));
        self.waiting.callers.call(key);
        released
    }

    /// How waiting works here; connects to find out. Fails on a replica, where nobody gets a lock.
    pub async fn mode(&self) -> Result<Mode> {
        let mode = patiently!(self, self.backend().mode(None));
        if mode == Mode::Queue && !self.subscribed().await {
            match self.waiting.refusal() {
                // As that of a server that is full.
                Some(error) if error.is_passing() && !error.is_transient() => {}
                refusal => {
                    let reason = refusal.map(|error| error.to_string());
                    return Ok(Mode::Classic(reason.unwrap_or_default()));
                }
            }
        }
        Ok(mode)
    }

    /// What the server says about itself, for people; `None` where there is no server.
    pub async fn describe(&self) -> Result<Option<String>> {
        Ok(patiently!(self, self.backend().describe()))
    }
}
