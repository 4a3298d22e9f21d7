//! Runs a randomized model: steps with faults, then steps without, until everything has finished. It knows no
//! protocol.

use crate::probe::Probe;

/// The inputs of a run. `B` is the model's type of planted bugs.
#[derive(Clone, Copy, Debug)]
pub struct Plan<B> {
    /// The seed of all randomness. The same seed gives the same run.
    pub seed: u64,
    /// Number of steps before faults end.
    pub steps: u32,
    /// A rule left out on purpose.
    pub bug: Option<B>,
    /// Whether to record a trace of the run's main events.
    pub traced: bool,
}

/// The result of a run. `T` is the model's type of coverage counters.
#[derive(Debug)]
pub struct Outcome<T> {
    /// The first promise that was broken, if any.
    pub broken: Option<String>,
    /// How often each event occurred.
    pub tally: T,
    /// One line for each main event; empty unless the plan set `traced`.
    pub trace: String,
}

pub(crate) trait Model: Sized {
    type Bug: Copy + PartialEq;
    type Tally: Default;
    /// Maximum number of fault-free steps until all work must have finished.
    const SETTLE_STEPS_MAX: u32;
    /// Number of steps between checks of whether the work has finished.
    const SETTLE_CHECK_STEPS: u32;

    fn start(probe: Probe<Self::Bug, Self::Tally>) -> Self;
    fn probe(&mut self) -> &mut Probe<Self::Bug, Self::Tally>;
    /// Runs one step, and may add a new request or a fault.
    fn step_with_faults(&mut self, is_second_half: bool);
    fn step_without_faults(&mut self);
    /// Ends the faults, and checks the promises of progress.
    fn end(self) -> Probe<Self::Bug, Self::Tally>;

    /// Requires that `work` finishes without faults.
    fn settle(&mut self, work: &str, is_done: impl Fn(&Self) -> bool) {
        for step in 0..Self::SETTLE_STEPS_MAX {
            if self.probe().broken.is_some() || step % Self::SETTLE_CHECK_STEPS == 0 && is_done(self) {
                return;
            }
            self.step_without_faults();
        }
        self.probe().require(false, format_args!("progress: {work} did not finish"));
    }
}

pub(crate) fn run<M: Model>(plan: Plan<M::Bug>) -> Outcome<M::Tally> {
    let (rng, trace) = (fastrand::Rng::with_seed(plan.seed), plan.traced.then(String::new));
    let mut model = M::start(Probe { rng, bug: plan.bug, tally: M::Tally::default(), broken: None, trace });
    for step in 0..plan.steps {
        if model.probe().broken.is_some() {
            break;
        }
        model.step_with_faults(step > plan.steps / 2);
    }
    let Probe { broken, tally, trace, .. } = model.end();
    Outcome { broken, tally, trace: trace.unwrap_or_default() }
}
