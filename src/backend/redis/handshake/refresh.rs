//! A login from the settings, whose password the application's clients may refresh.
//!
//! Held locks and waiters stay in the locker in which they began, and can outlive its password if
//! that is a short-lived token.
//!
//! - Clients are queried only after a refusal, so a valid password needs no event loop.
//! - Only the password changes, and only once a server has accepted it.
//! - A refusal is permanent only if every client has replied, and every password was refused for
//!   good. A thread that is blocked may have the new password.
//! - Equality depends on the initial login alone, so equal settings share a locker.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use super::login::{Login, into_transient, is_refusal};
use super::provider::{Callback, PendingLogin, Provider};
use crate::error::Result;
use crate::task::lock;

/// How long a refused connection attempt waits for the next client to report its password.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// A login, and the clients that it was read from. Clones share those and the accepted password.
#[derive(Clone)]
pub struct RefreshableLogin {
    initial: Login,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    /// The password that new connections try first.
    password: String,
    clients: Vec<Weak<dyn Callback>>,
}

impl RefreshableLogin {
    /// `client` returns the current login of the client that `initial` was read from. It is called
    /// only as long as the caller keeps it.
    pub fn new(initial: Login, client: Option<&Provider>) -> Self {
        let clients = client.map(|client| Arc::downgrade(&client.0)).into_iter().collect();
        let shared = Shared { password: initial.password.clone(), clients };
        RefreshableLogin { initial, shared: Arc::new(Mutex::new(shared)) }
    }

    /// Takes over the clients of `other`, which must belong to equal settings.
    pub fn take_clients(&self, other: &Self) {
        let added = std::mem::take(&mut lock(&other.shared).clients);
        let clients = &mut lock(&self.shared).clients;
        clients.retain(|client| client.strong_count() > 0);
        clients.extend(added);
    }

    /// Runs `open` with the last accepted password. While the server refuses, runs it once with
    /// each other password that a client has.
    pub async fn connect<T, F: Future<Output = Result<T>>>(
        &self,
        open: impl Fn(Login) -> F,
    ) -> Result<T> {
        let mut password = lock(&self.shared).password.clone();
        let mut refused = Vec::new();
        let (mut replies, mut transient) = (None, None);
        loop {
            let username = self.initial.username.clone();
            let refusal = match open(Login { username, password: password.clone() }).await {
                Err(error) if is_refusal(&error) => error,
                Ok(opened) if !refused.is_empty() => {
                    lock(&self.shared).password = password;
                    return Ok(opened);
                }
                outcome => return outcome,
            };
            refused.push(password);
            if refusal.is_transient() {
                transient = Some(refusal.clone());
            }
            let replies = replies.get_or_insert_with(|| self.query_clients());
            password = match timeout(CLIENT_TIMEOUT, next_password(replies, &refused)).await {
                Ok(Some(password)) => password,
                // A manager without a client may share this login, and a rotation can be reverted.
                _ if !refused.contains(&self.initial.password) => self.initial.password.clone(),
                Ok(None) => return Err(transient.unwrap_or(refusal)),
                Err(_) => return Err(into_transient(refusal)),
            };
        }
    }

    /// Queries all clients at once, so that a blocked thread does not delay the others.
    fn query_clients(&self) -> FuturesUnordered<PendingLogin> {
        let clients = lock(&self.shared).clients.clone();
        clients.iter().filter_map(Weak::upgrade).map(|client| client.call(None)).collect()
    }
}

/// The next reported password that is not in `refused`, or `None` once all clients have replied.
async fn next_password(
    replies: &mut FuturesUnordered<PendingLogin>,
    refused: &[String],
) -> Option<String> {
    loop {
        if let Ok(Some(Login { password, .. })) = replies.next().await?
            && !refused.contains(&password)
        {
            return Some(password);
        }
    }
}

impl From<Login> for RefreshableLogin {
    fn from(login: Login) -> Self {
        RefreshableLogin::new(login, None)
    }
}

impl PartialEq for RefreshableLogin {
    fn eq(&self, other: &Self) -> bool {
        self.initial == other.initial
    }
}

impl Eq for RefreshableLogin {}

impl Hash for RefreshableLogin {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.initial.hash(state);
    }
}
