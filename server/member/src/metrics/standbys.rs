//! Exports the lag of the standbys, and whether this member is one.

use std::time::Duration;

use prometheus::proto::MetricType;
use raft::Store;

use super::family::{Family, OnScrape, described, filled, gauge, sample};

const OWN: [Family<bool>; 1] =
    [("keelson_is_standby", MetricType::GAUGE, "Whether this member is a standby.", |is_standby| {
        vec![gauge([], (*is_standby).into())]
    })];

const BY_STANDBY: [Family<(u64, Duration)>; 1] = [(
    "keelson_standby_lag_seconds",
    MetricType::GAUGE,
    "Seconds of writes that a standby may lack, by its member ID. It also grows while the standby does not respond.",
    |(id, lag)| vec![sample(MetricType::GAUGE, [("standby", format!("{id:x}"))], lag.as_secs_f64())],
)];

/// Collects the standby metrics from the store on every scrape.
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new([described(&OWN), described(&BY_STANDBY)].concat(), move || {
        let lags = Vec::from_iter(store.standby_lags());
        [filled(&OWN, &[store.is_standby()]), filled(&BY_STANDBY, &lags)].concat()
    })
}
