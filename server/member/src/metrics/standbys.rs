//! Exports the lag of the standbys, and whether this member is one.

use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Gauge, MetricFamily, MetricType};
use raft::Store;

use super::family::{Family, described, filled, gauge, labelled};

const OWN: [Family<bool>; 1] =
    [("keelson_is_standby", MetricType::GAUGE, "Whether this member is a standby.", |is_standby| {
        vec![gauge([], (*is_standby).into())]
    })];

const BY_STANDBY: [Family<(u64, Duration)>; 1] = [(
    "keelson_standby_lag_seconds",
    MetricType::GAUGE,
    "Seconds of writes that a standby may lack, by its member ID. It also grows while the standby does not respond.",
    |(id, lag)| {
        let (mut metric, mut value) = (labelled([("standby", format!("{id:x}"))]), Gauge::default());
        value.set_value(lag.as_secs_f64());
        metric.set_gauge(value);
        vec![metric]
    },
)];

/// Collects the standby metrics from the store on every scrape.
#[derive(Clone)]
pub(super) struct StandbyCollector {
    store: Store,
    descriptions: Vec<Desc>,
}

impl StandbyCollector {
    pub(super) fn new(store: Store) -> Self {
        StandbyCollector { store, descriptions: [described(&OWN), described(&BY_STANDBY)].concat() }
    }
}

impl Collector for StandbyCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let lags = Vec::from_iter(self.store.standby_lags());
        [filled(&OWN, &[self.store.is_standby()]), filled(&BY_STANDBY, &lags)].concat()
    }
}
