//! Warnings and events, which end no call, take the same way into JavaScript.

use std::sync::Arc;

use super::{Completion, CompletionQueue, Outcome};
use crate::diagnostics::{DiagnosticsSink, Event, Warning};
use crate::task::lock;

impl DiagnosticsSink for CompletionQueue {
    fn warning(self: Arc<Self>, notice: &Warning) -> bool {
        let mailbox = lock(&self.contents);
        let is_open = !mailbox.closed;
        let outcome = Outcome::Notice(notice.clone());
        self.post(mailbox, Completion { call: 0, outcome });
        is_open
    }

    fn event(self: Arc<Self>, event: &Event) {
        let outcome = Outcome::Event(event.clone());
        self.post(lock(&self.contents), Completion { call: 0, outcome });
    }
}
