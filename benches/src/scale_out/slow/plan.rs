//! The clusters of one round, and the loads that each runs.

use std::collections::{BTreeMap, BTreeSet};

use super::samples::{Load, VALIDATIONS};
use super::shape::{Subject, Variant};
use crate::cli::{ScaleOutArgs, ScaleOutCase};

/// One cluster from its start to its end.
pub(super) struct Trial {
    pub(super) subject: Subject,
    /// Closed loops, or a single [`Load::Kubemix`], which needs its own boundaries and fill.
    pub(super) loads: Vec<Load>,
}

pub(super) fn trials(args: &ScaleOutArgs) -> Vec<Trial> {
    let mut subjects = BTreeSet::from_iter(args.shapes.iter().map(|shape| shape.standard()));
    if let Some(path) = &args.baseline {
        let variant = Variant::Baseline(path.file_name().unwrap_or_default().display().to_string());
        subjects
            .extend(args.baseline_shapes.iter().map(|&shape| Subject { shape, variant: variant.clone() }));
    }
    let mut clusters = BTreeMap::<_, BTreeSet<Load>>::new();
    let mut add = |subject: Subject, load| {
        clusters.entry((matches!(load, Load::Kubemix(_)).then_some(load), subject)).or_default().insert(load);
    };
    for load in args.cases.iter().flat_map(|case| loads(*case, &args.nodes)) {
        subjects.iter().for_each(|subject| add(subject.clone(), load));
    }
    if args.cases.contains(&ScaleOutCase::Validate) {
        for subject in VALIDATIONS {
            add(subject.shape.standard(), Load::Puts);
            add(subject, Load::Puts);
        }
    }
    clusters
        .into_iter()
        .map(|((_, subject), loads)| Trial { subject, loads: Vec::from_iter(loads) })
        .collect()
}

/// The factor of all clusters of a run. It is the same for all, since the emulation's error depends on it.
pub(super) fn factor(args: &ScaleOutArgs, cores: usize) -> u32 {
    let given = args.factor.or(args.cap_percent.map(|percent| 100_u32.div_ceil(percent)));
    given.or_else(|| trials(args).iter().map(|trial| trial.subject.shape.factor(cores)).max()).unwrap_or(1)
}

/// The loads that a case runs on every shape.
fn loads(case: ScaleOutCase, nodes: &[u32]) -> Vec<Load> {
    match case {
        ScaleOutCase::Cost | ScaleOutCase::Capacity | ScaleOutCase::Validate => Vec::new(),
        ScaleOutCase::Capped => vec![Load::Puts, Load::Watched],
        ScaleOutCase::Puts => vec![Load::Puts],
        ScaleOutCase::FewCallers => vec![Load::FewCallers],
        ScaleOutCase::Gets => vec![Load::Gets],
        ScaleOutCase::Watched => vec![Load::Watched],
        ScaleOutCase::Lag => vec![Load::Lag],
        ScaleOutCase::Kubemix => nodes.iter().copied().map(Load::Kubemix).collect(),
    }
}
