//! An explicit-state model checker: explores every interleaving of events in a small model.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::Debug;
use std::hash::Hash;
use std::rc::Rc;

/// A state of a model in which events happen one at a time.
pub trait World: Clone + Debug + Eq + Hash {
    /// The initial configuration and the fault budget.
    type Scope;
    /// One event.
    type Move: Copy + Debug;

    fn begin(scope: &Self::Scope) -> Self;

    /// Returns the events that are enabled in this state.
    fn moves(&self, scope: &Self::Scope) -> Vec<Self::Move>;

    /// Applies an event. An error describes the invariant that was violated.
    fn apply(&mut self, scope: &Self::Scope, next: Self::Move) -> Result<(), String>;

    /// Whether every process has finished and nothing is left behind.
    fn is_final(&self) -> bool;

    /// Whether the event is a fault. Every process must be able to finish without further faults.
    fn is_fault(next: Self::Move) -> bool;
}

/// Returns the number of reachable states, or the first violation with the trace that leads to it.
pub fn explore<W: World>(scope: &W::Scope) -> Result<usize, String> {
    let mut known = HashMap::new();
    let mut worlds = vec![Rc::new(W::begin(scope))];
    let mut from: Vec<Option<(usize, W::Move)>> = vec![None];
    let mut before: Vec<Vec<usize>> = vec![Vec::new()];
    known.insert(worlds[0].clone(), 0);
    let trace = |from: &[Option<(usize, W::Move)>], mut at: usize| {
        let mut moves = Vec::new();
        while let Some((earlier, next)) = from[at] {
            moves.push(format!("{next:?}"));
            at = earlier;
        }
        moves.reverse();
        format!("{} steps: {}", moves.len(), moves.join(", "))
    };
    let mut at = 0;
    while at < worlds.len() {
        for next in worlds[at].moves(scope) {
            let mut world = W::clone(&worlds[at]);
            let outcome = world.apply(scope, next);
            outcome.map_err(|fault| format!("{fault} after {}, {next:?}", trace(&from, at)))?;
            let number = match known.entry(Rc::new(world)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    worlds.push(new.key().clone());
                    from.push(Some((at, next)));
                    before.push(Vec::new());
                    *new.insert(worlds.len() - 1)
                }
            };
            if !W::is_fault(next) {
                before[number].push(at);
            }
        }
        at += 1;
    }
    // Liveness: a final state must be reachable from every state without another fault.
    let mut ends = vec![false; worlds.len()];
    let mut todo: Vec<usize> = (0..worlds.len()).filter(|at| worlds[*at].is_final()).collect();
    todo.iter().for_each(|at| ends[*at] = true);
    while let Some(at) = todo.pop() {
        for earlier in &before[at] {
            if !std::mem::replace(&mut ends[*earlier], true) {
                todo.push(*earlier);
            }
        }
    }
    match ends.iter().position(|ends| !ends) {
        None => Ok(worlds.len()),
        Some(stuck) => Err(format!("stuck after {}: {:?}", trace(&from, stuck), worlds[stuck])),
    }
}
