//! Validates `--replication-factor` at every start. The additional checks for a new cluster are in
//! `bootstrap`.

use raft::sets::SET_SIZES;

use super::flags::Flags;
use super::given::{Given, broken_rule};
use crate::errors::ConfigError;

/// The validated `--replication-factor`; `None` if it is unset or 0.
pub(super) fn replication_factor(flags: &Flags, given: &[Given]) -> Result<Option<u32>, ConfigError> {
    let factor = flags.own.replication_factor.0;
    if factor == 0 || SET_SIZES.contains(&(factor as usize)) {
        return Ok((factor != 0).then_some(factor));
    }
    let rule = "--replication-factor must be 3 or 5, or 0 for one replica set";
    Err(broken_rule(given, "replication-factor", rule.to_owned()))
}
