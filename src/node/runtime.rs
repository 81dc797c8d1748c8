//! The one tokio thread of the process. All environments share it; a blocked event loop does
//! not stop it. The addon is never unloaded (`-z nodelete`), because that thread outlives the worker
//! that loaded it.

use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, EnterGuard, Handle};

use crate::error::{Cause, Error, Result};

static THREAD: OnceLock<Handle> = OnceLock::new();

/// Starts the thread with the future that `main` returns. This fails while the system has no thread or no
/// descriptor to give, and may succeed later.
pub fn start<F: Future<Output = ()>>(main: impl FnOnce() -> F + Send + 'static) -> Result<()> {
    let handle = begin(main).map_err(|error| {
        let cause = Cause::from(&error);
        let message = format!("no thread can be started for it: {}", cause.message);
        Error::Unreachable(Cause { message, ..cause })
    })?;
    let _ = THREAD.set(handle);
    Ok(())
}

fn begin<F: Future<Output = ()>>(main: impl FnOnce() -> F + Send + 'static) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name("dist-lock".into()).spawn(move || runtime.block_on(main()))?;
    Ok(handle)
}

/// A handle to the thread. `None`: it was never started, so nothing is under way.
pub fn handle() -> Option<&'static Handle> {
    THREAD.get()
}

/// Makes the thread, if it was started, take the tasks that this thread spawns.
pub fn enter() -> Option<EnterGuard<'static>> {
    handle().map(Handle::enter)
}

/// Runs `task` on the thread, if it was started.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    if let Some(handle) = handle() {
        handle.spawn(task);
    }
}
