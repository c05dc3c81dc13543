//! A best-first search for a sequence of the calls that explains all results. A configuration is a
//! set of applied calls with the resulting state. Each step applies one call to the most promising
//! configuration, and records the new configuration.
//!
//! Three things keep the search short:
//! - Most responses give the remaining stock, so few calls are valid at any point.
//! - Valid calls that move no stock are applied immediately.
//! - Of several equivalent calls, only one is tried (see `choices`).
//!
//! An "unknown call" is a call with an unknown outcome. A depth-first search would compensate for
//! each wrong choice by applying an unknown call, and would backtrack only when none is left. To
//! avoid that, configurations are ranked by their progress, minus a cost for each unknown call
//! used.
//!
//! Invariant: a configuration is skipped only if the search has already reached an equal one, using
//! at most as many unknown calls.

use std::collections::{BTreeSet, BinaryHeap, HashMap};
use std::fmt::Write as _;

use super::Verdict;
use super::model::{CallKind, Model, describe_order};
use super::state::{AppliedCall, Spent, State};
use crate::Call;

/// The penalties for applying a call with an unknown outcome. A penalty of 30 cancels the progress
/// of 30 applied calls.
///
/// The values were measured on simulated histories. At 20, the search too often uses such calls to
/// compensate for wrong choices. At 50, it usually backtracks too far before it uses one. Two of
/// 4,000 histories were hard with one penalty but easy with another, so several are tried.
const UNKNOWN_COSTS: [usize; 3] = [30, 60, 100];

/// How many of the last applied calls an explanation shows.
const SHOWN_BEFORE: usize = 8;

/// Searches for a valid sequence of all calls in `model`, which was built from `calls`. It tries
/// each value of `UNKNOWN_COSTS` for up to `steps_max` steps.
pub fn run(model: &Model, calls: &[Call], steps_max: u64) -> Verdict {
    let mut first_explanation = None;
    for unknown_cost in UNKNOWN_COSTS {
        match search(model, calls, steps_max, unknown_cost) {
            // Report the explanation of the first attempt.
            Verdict::Exhausted { explanation, .. } => first_explanation.get_or_insert(explanation),
            verdict => return verdict,
        };
    }
    Verdict::Exhausted { steps: steps_max, explanation: first_explanation.unwrap_or_default() }
}

/// One search attempt, with a fixed penalty for each call with an unknown outcome that it applies.
fn search(model: &Model, calls: &[Call], steps_max: u64, unknown_cost: usize) -> Verdict {
    let mut state = State::new(model);
    let mut tree = Tree::default();
    let mut seen = Seen::default();
    let mut farthest = Farthest::default();
    let mut candidates = BinaryHeap::from([Candidate::default()]);
    let mut steps = 0;

    while let Some(Candidate { parent, choice, .. }) = candidates.pop() {
        if steps == steps_max {
            let explanation = farthest.explain(model, calls);
            return Verdict::Exhausted { steps, explanation };
        }
        steps += 1;

        tree.go_to(parent, &mut state);
        let from = state.trail.len();
        if let Some(choice) = choice {
            state.apply(choice);
        }
        let forced = state.apply_forced();
        farthest.note(&state, forced);

        if forced.is_ok() && state.known_left == 0 {
            return Verdict::Linearizable;
        }
        if forced.is_err() || !seen.is_new(state.identity(), state.spent) {
            state.undo_to(from);
            continue;
        }

        let node = Some(tree.add(parent, &state.trail[from..]));
        for (rank, choice) in state.choices().into_iter().enumerate() {
            candidates.push(Candidate {
                priority: priority(&state, choice, unknown_cost),
                age: (steps, rank),
                parent: node,
                choice: Some(choice),
            });
        }
    }

    let explanation = farthest.explain(model, calls);
    Verdict::NotLinearizable { explanation }
}

/// The priority of applying this call. A cancel does not count as progress, but the calls that it
/// enables do.
fn priority(state: &State<'_>, call: usize, unknown_cost: usize) -> isize {
    let kind = state.item(call).kind;
    let spent = state.unknown_applied + usize::from(kind.is_optional());
    let left = state.known_left - usize::from(kind == CallKind::Granted);
    -(spent.saturating_mul(unknown_cost) + left).cast_signed()
}

/// An untried choice. Candidates are compared field by field, and the greatest is tried first.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    priority: isize,
    age: (u64, usize),
    parent: Option<usize>,
    choice: Option<usize>,
}

/// The visited configurations, by hash. Each has the lowest counts of calls with unknown outcomes
/// that were needed to reach it.
#[derive(Default)]
struct Seen(HashMap<u128, Vec<Spent>>);

impl Seen {
    /// Returns false if the configuration was already reached using at most as many calls with
    /// unknown outcomes.
    fn is_new(&mut self, identity: u128, spent: Spent) -> bool {
        let known = self.0.entry(identity).or_default();
        if known.iter().any(|known| known.no_more_than(spent)) {
            return false;
        }
        known.retain(|known| !spent.no_more_than(*known));
        known.push(spent);
        true
    }
}

/// The tree of configurations that the search has expanded. There is only one `State`. To move it
/// to another configuration, the search undoes calls back to the common ancestor and then applies
/// the target's calls.
#[derive(Default)]
struct Tree {
    nodes: Vec<Node>,
    /// The path from the root to the current state, with the number of applied calls at each tree
    /// node.
    path: Vec<(usize, usize)>,
}

struct Node {
    parent: Option<usize>,
    depth: usize,
    /// The calls applied since the parent.
    calls: Vec<usize>,
}

impl Tree {
    /// Adds the current state as a child of `parent`, which must be the last node of the path, and
    /// extends the path.
    fn add(&mut self, parent: Option<usize>, applied: &[AppliedCall]) -> usize {
        let node = self.nodes.len();
        let length = self.path.last().map_or(0, |(_, length)| *length) + applied.len();
        self.nodes.push(Node {
            parent,
            depth: self.path.len(),
            calls: applied.iter().map(|applied| applied.call).collect(),
        });
        self.path.push((node, length));
        node
    }

    /// Moves the state to `target`. `None` is the initial state.
    fn go_to(&mut self, target: Option<usize>, state: &mut State<'_>) {
        let mut missing = Vec::new();
        let mut above = target;
        while let Some(node) = above {
            let depth = self.nodes[node].depth;
            if self.path.get(depth).is_some_and(|(on, _)| *on == node) {
                break;
            }
            missing.push(node);
            above = self.nodes[node].parent;
        }
        self.path.truncate(above.map_or(0, |node| self.nodes[node].depth + 1));
        state.undo_to(self.path.last().map_or(0, |(_, length)| *length));
        for node in missing.into_iter().rev() {
            for call in &self.nodes[node].calls {
                state.apply(*call);
            }
            self.path.push((node, state.trail.len()));
        }
    }
}

/// The configuration with the most progress, for the explanation.
#[derive(Default)]
struct Farthest {
    trail: Vec<usize>,
    open: Vec<usize>,
    /// The call that could no longer match, if that ended this branch.
    never: Option<usize>,
    remaining: u64,
    known_left: usize,
}

impl Farthest {
    fn note(&mut self, state: &State<'_>, forced: Result<(), usize>) {
        if self.open.is_empty() || state.known_left < self.known_left {
            *self = Self {
                trail: state.trail.iter().map(|applied| applied.call).collect(),
                open: state.open().collect(),
                never: forced.err(),
                remaining: state.remaining,
                known_left: state.known_left,
            };
        }
    }

    /// Describes how far the search got: the last applied calls, and the calls that could not
    /// follow.
    fn explain(&self, model: &Model, calls: &[Call]) -> String {
        let optional = |call: &&usize| model.items[**call].kind.is_optional();
        let unknown = self.open.iter().filter(optional).count();
        let mut text = format!(
            "no order of the calls explains all responses; the best attempt leaves {} calls unplaced, with {} units remaining after these calls:",
            self.known_left, self.remaining
        );

        let last = &self.trail[self.trail.len().saturating_sub(SHOWN_BEFORE)..];
        let known = self.open.iter().filter(|call| !optional(call));
        let show = |call: &usize| calls[model.items[*call].source].to_string();
        let heading = format!(
            "none of these calls fits next, nor any of the {unknown} with an unknown outcome:"
        );
        let never = self.never.map(|call| format!("this one cannot fit any more: {}", show(&call)));
        let lines =
            last.iter().map(show).chain([heading]).chain(known.clone().map(show)).chain(never);
        for line in lines {
            write!(text, "\n  {line}").expect("writing to a string cannot fail");
        }

        // Also show all calls on these orders. Calls without effect are not part of the search, but
        // may explain the failure.
        let misfits: BTreeSet<&str> = known
            .chain(&self.never)
            .filter_map(|call| calls[model.items[*call].source].event.order())
            .collect();
        for order in misfits {
            let describe_order = describe_order(order, calls);
            write!(text, "\n  all calls of {order}:{describe_order}")
                .expect("writing to a string cannot fail");
        }
        text
    }
}
