//! Tracks how each operation changes a key's holders and queue, and checks those changes.

use tokio::time::Instant;

use dist_lock::backend::{LockMode, SharedStr, Token};

use super::{CRASH_TIMEOUT, Effects, History, Operation};

impl History {
    pub(super) fn record_violation(&mut self, guarantee: &str, details: String) {
        let at = self.began.map(|began| began.elapsed()).unwrap_or_default();
        self.report.violations.push(format!("[{at:?}] {guarantee}: {details}"));
    }

    /// Prints an event if `TRACE` is set.
    pub(super) fn trace(&self, details: impl FnOnce() -> String) {
        if self.traces {
            println!("[{:?}] {}", self.began.map(|began| began.elapsed()), details());
        }
    }

    pub(super) fn is_undisturbed(&self, process: usize, since: Instant) -> bool {
        self.lockers.contains_key(&process)
            && self.disturbed.get(&process).is_none_or(|until| *until < since)
    }

    /// Guarantee 4: each new grant has a larger token. Guarantee 5: a retried acquire keeps its
    /// token.
    pub(super) fn record_tokens(&mut self, key: &SharedStr, mut tokens: Vec<(SharedStr, Token)>) {
        // The grants of one operation come from several sources, in no particular order.
        tokens.sort_by_key(|(_, token)| *token);
        for (id, token) in &tokens {
            let entry = self.keys.entry(key.clone()).or_default();
            let last = entry.last_token;
            let is_known = self.tokens.get(id) == Some(token);
            let is_held = entry.holders.contains(id);
            if !is_known && (*token <= last || is_held && self.tokens.contains_key(id)) {
                let details = format!("{id} has {token} after {last}, {:?}", self.tokens.get(id));
                self.record_violation("4: tokens increase", details);
            }
            if !is_known {
                self.keys.entry(key.clone()).or_default().last_token = *token;
                self.tokens.insert(id.clone(), *token);
            }
        }
    }

    pub(super) fn record_operation(
        &mut self,
        operation: &Operation,
        effects: &Effects,
        holders: &[(SharedStr, SharedStr)],
    ) {
        let key = self.keys.entry(operation.key.clone()).or_default();
        let before = key.holders.clone();
        let has_it = |id: &SharedStr| holders.iter().any(|(holder, _)| holder == id);
        match operation.name {
            "acquire" if effects.queued => {
                if let Some(call) = self.by_owner.get(&operation.owner)
                    && key.queue.iter().all(|(id, ..)| *id != operation.id)
                    && !has_it(&operation.id)
                {
                    let began = self.calls[*call].began;
                    let last_ahead = key
                        .queue
                        .iter()
                        .rposition(|(.., since)| !effects.polls_ahead || *since < began);
                    let position = last_ahead.map_or(0, |last| last + 1);
                    key.queue.insert(position, (operation.id.clone(), *call, Instant::now()));
                }
            }
            "abandon" => key.queue.retain(|(id, ..)| *id != operation.id),
            "acquire" if effects.done => key.queue.retain(|(id, ..)| *id != operation.id),
            "release" | "extend"
                if !before.is_empty()
                    && !before.contains(&operation.id)
                    && (effects.done || !before.iter().all(has_it)) =>
            {
                let details = format!("{operation:?} when {before:?} had it, now {holders:?}");
                self.record_violation("3: only the holder can release or extend", details);
            }
            "steal" | "force" => {
                for id in before.iter().filter(|id| !has_it(id)) {
                    self.replaced.entry(operation.id.clone()).or_default().push(id.clone());
                    self.stolen.insert(id.clone(), Instant::now());
                    if let Some(call) = self.granted.get(id) {
                        self.calls[*call].granted = None;
                    }
                    if let Some(handle) = self.handles.get_mut(id) {
                        handle.stolen = Some(Instant::now());
                    }
                }
            }
            _ => {}
        }
        if operation.name == "extend"
            && let Some(handle) = self.handles.get(&operation.id)
            && handle.dropped.is_some_and(|dropped| operation.requested > dropped)
        {
            self.record_violation("13: renewal stops", format!("{operation:?}"));
        }
    }

    /// The lock mode that the call with this owner requested.
    fn mode(&self, owner: &SharedStr) -> LockMode {
        let call = self.by_owner.get(owner).map(|number| &self.calls[*number]);
        call.map_or(LockMode::Exclusive, |call| call.mode)
    }

    /// `stolen` means that the new holder was allowed to skip the queue.
    pub(super) fn record_holders(
        &mut self,
        name: &SharedStr,
        holders: Vec<(SharedStr, SharedStr)>,
        stolen: bool,
    ) {
        let now = Instant::now();
        if !self.keys.contains_key(name) {
            return;
        }
        self.check_capacity(name, &holders);
        let Some(key) = self.keys.get_mut(name) else { return };
        let ids: Vec<SharedStr> = holders.iter().map(|(id, _)| id.clone()).collect();
        let before = std::mem::replace(&mut key.holders, ids);
        let mut overtaken = Vec::new();
        for (id, _) in holders.iter().filter(|(id, _)| !before.contains(id)) {
            self.report.grants += 1;
            let position = key.queue.iter().position(|(waiting, ..)| waiting == id);
            let version_2 = id.starts_with("old");
            if let Some(position) = position {
                let (_, call, _) = key.queue[position];
                self.calls[call].granted = Some(now);
                self.granted.insert(id.clone(), call);
                self.report.handoffs += 1;
                self.report.shares += usize::from(self.calls[call].mode != LockMode::Exclusive);
            }
            if !version_2 && !stolen {
                let earlier = &key.queue[..position.unwrap_or(key.queue.len())];
                overtaken.extend(earlier.iter().cloned().map(|waiting| (id.clone(), waiting)));
            }
            key.queue.retain(|(waiting, ..)| waiting != id);
        }
        let opens_turn = holders.iter().all(|(id, _)| !before.contains(id));
        let capacity = holders.first().and_then(|(_, owner)| self.mode(owner).capacity());
        for (holder, (id, call, since)) in overtaken {
            let capacities = capacity.zip(self.calls[call].mode.capacity());
            let may_be_skipped = opens_turn && capacities.is_some_and(|(held, own)| held != own);
            if !may_be_skipped
                && self.is_undisturbed(self.calls[call].process, self.calls[call].began)
            {
                let details = format!("{holder:?} came before {id}, waiting since {since:?}");
                self.record_violation("11: FIFO order", details);
            }
        }
        self.check_min_holds(&before, &holders);
        self.check_idle(name, &holders);
    }

    /// Guarantee 1: all holders of a key requested the same mode, and their number is within its
    /// capacity.
    fn check_capacity(&mut self, name: &SharedStr, holders: &[(SharedStr, SharedStr)]) {
        let requested: Vec<LockMode> = holders.iter().map(|(_, owner)| self.mode(owner)).collect();
        let fits = |mode: &LockMode| match mode.capacity() {
            None => requested.len() == 1,
            Some(0) => true,
            Some(permits) => requested.len() <= permits as usize,
        };
        if !requested.iter().all(|mode| fits(mode) && *mode == requested[0]) {
            self.record_violation(
                "1: holders stay within the capacity",
                format!("{name}: {holders:?} {requested:?}"),
            );
        }
    }

    /// Guarantees 8 and 9: within one heartbeat, a free lock reaches a live waiter, and spare
    /// capacity reaches the first waiter.
    fn check_idle(&mut self, name: &SharedStr, holders: &[(SharedStr, SharedStr)]) {
        let now = Instant::now();
        let Some(key) = self.keys.get(name) else { return };
        let (met_version_2, waiting) = (key.met_version_2, key.queue.clone());
        let could_have_it = |(_, call, since): &&(SharedStr, usize, Instant)| {
            let call = &self.calls[*call];
            call.ended.is_none() && *since < now && self.is_undisturbed(call.process, call.began)
        };
        let is_idle = match holders.first() {
            None => waiting.iter().any(|waiter| could_have_it(&waiter)),
            Some((_, owner)) => {
                let is_gone = |process: usize| {
                    self.dead.get(&process).is_some_and(|died| now - *died > CRASH_TIMEOUT)
                };
                let first = waiting.iter().find(|(_, call, _)| !is_gone(self.calls[*call].process));
                first.filter(could_have_it).is_some_and(|(_, call, _)| {
                    let requested = self.calls[*call].mode;
                    let has_room = match requested.capacity() {
                        None => false,
                        Some(0) => true,
                        Some(permits) => holders.len() < permits as usize,
                    };
                    has_room && requested == self.mode(owner)
                })
            }
        };
        let bound = if met_version_2 { 2 * self.heartbeat } else { self.heartbeat };
        let Some(key) = self.keys.get_mut(name) else { return };
        if !is_idle {
            key.idle = None;
        } else if now - *key.idle.get_or_insert(now) > bound {
            key.idle = None;
            let details = format!("{name}: {waiting:?}, held by {holders:?}");
            self.record_violation("8, 9: a free lock is handed off", details);
        }
    }
}
