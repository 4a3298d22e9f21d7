//! Computes the size that counts against `--quota-backend-bytes`. It excludes dead space that background
//! maintenance will reclaim, so that such space does not raise the NOSPACE alarm.

use engine::Engine;

/// The database size that counts against the quota, which excludes dead space. Until maintenance has measured
/// how much a compaction frees, assumes that it frees a fifth.
pub fn size_for_quota(engine: &Engine) -> u64 {
    let retained = engine.retained_bytes();
    if engine.is_reclaiming() { retained - retained / 5 } else { retained }
}
