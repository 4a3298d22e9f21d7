//! Feature gates: etcd's names for what it is trying out.
//!
//! All names of etcd 3.7 are accepted, because manifests set them (kubeadm sets InitialCorruptCheck). What each means
//! here is said at its field.

use std::str::FromStr;

use crate::values::{Switch, ValueError};

/// The gates, each on or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeatureGates {
    /// All of etcd's alpha features were asked for, or not.
    pub(crate) all_alpha: bool,
    /// All of its beta features were.
    pub(crate) all_beta: bool,
    /// Compare compaction hashes among members: they are compared in another way here, always.
    pub(crate) compact_hash_check: bool,
    /// Renew a lease without waiting for what was proposed before.
    pub(crate) fast_lease_keep_alive: bool,
    /// Compare data with the other members before serving: every read here verifies checksums, and members are compared while they
    /// serve.
    pub(crate) initial_corrupt_check: bool,
    /// Keep the remaining time of leases over a change of leader: always so here.
    pub(crate) lease_checkpoint: bool,
    /// Keep it on disk too: always so here.
    pub(crate) lease_checkpoint_persist: bool,
    /// Let lease revocations pass when the queue is full.
    pub(crate) priority_request: bool,
    /// Connect to peers from the advertised address.
    pub set_member_local_addr: bool,
    /// Report NOT_SERVING while defragmenting: defragmenting never stops the service here.
    pub(crate) stop_grpc_service_on_defrag: bool,
    /// How etcd buffers reads of writing transactions: no such buffer here.
    pub(crate) txn_mode_write_with_shared_buffer: bool,
}

impl Default for FeatureGates {
    fn default() -> Self {
        FeatureGates {
            all_alpha: false,
            all_beta: false,
            compact_hash_check: false,
            fast_lease_keep_alive: true,
            initial_corrupt_check: false,
            lease_checkpoint: false,
            lease_checkpoint_persist: false,
            priority_request: false,
            set_member_local_addr: false,
            stop_grpc_service_on_defrag: false,
            txn_mode_write_with_shared_buffer: true,
        }
    }
}

impl FeatureGates {
    /// Name, stage and state of each.
    pub fn named(mut self) -> [(&'static str, &'static str, bool); 11] {
        self.each().map(|(name, stage, on)| (name, stage, *on))
    }

    fn each(&mut self) -> [(&'static str, &'static str, &mut bool); 11] {
        [
            ("AllAlpha", "ALPHA", &mut self.all_alpha),
            ("AllBeta", "BETA", &mut self.all_beta),
            ("CompactHashCheck", "ALPHA", &mut self.compact_hash_check),
            ("FastLeaseKeepAlive", "BETA", &mut self.fast_lease_keep_alive),
            ("InitialCorruptCheck", "ALPHA", &mut self.initial_corrupt_check),
            ("LeaseCheckpoint", "ALPHA", &mut self.lease_checkpoint),
            ("LeaseCheckpointPersist", "ALPHA", &mut self.lease_checkpoint_persist),
            ("PriorityRequest", "ALPHA", &mut self.priority_request),
            ("SetMemberLocalAddr", "ALPHA", &mut self.set_member_local_addr),
            ("StopGRPCServiceOnDefrag", "ALPHA", &mut self.stop_grpc_service_on_defrag),
            ("TxnModeWriteWithSharedBuffer", "BETA", &mut self.txn_mode_write_with_shared_buffer),
        ]
    }

    /// Sets all gates of `stage`.
    fn set_all(&mut self, stage: &str, on: bool) {
        self.each().into_iter().filter(|(_, of, _)| *of == stage).for_each(|(.., gate)| *gate = on);
    }
}

impl FromStr for FeatureGates {
    type Err = ValueError;

    /// `AllAlpha` and `AllBeta` set what no other pair sets, wherever they stand.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let mut gates = FeatureGates::default();
        let mut named = Vec::new();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let (name, value) = match pair.split_once('=') {
                Some((name, value)) => (name.trim(), value.trim()),
                None => return Err(ValueError::new(format!("missing bool value for {}", pair.trim()))),
            };
            let Switch(on) = value
                .parse()
                .map_err(|error| ValueError::new(format!("invalid value of {name}={value}: {error}")))?;
            match name {
                "AllAlpha" => gates.set_all("ALPHA", on),
                "AllBeta" => gates.set_all("BETA", on),
                _ => named.push((name, on)),
            }
        }
        for (name, on) in named {
            let Some((.., gate)) = gates.each().into_iter().find(|(known, ..)| *known == name) else {
                return Err(ValueError::new(format!("unrecognized feature gate: {name}")));
            };
            *gate = on;
        }
        Ok(gates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_are_read_as_etcd_reads_them() {
        let usual = FeatureGates::default();
        for (text, want, why) in [
            ("", Some(usual), "nothing set"),
            (
                "InitialCorruptCheck=true",
                Some(FeatureGates { initial_corrupt_check: true, ..usual }),
                "what kubeadm sets",
            ),
            (
                " PriorityRequest = T ,",
                Some(FeatureGates { priority_request: true, ..usual }),
                "white space, trailing comma",
            ),
            (
                "FastLeaseKeepAlive=false,AllBeta=true",
                Some(FeatureGates { all_beta: true, fast_lease_keep_alive: false, ..usual }),
                "a name wins over All, also when it comes first",
            ),
            (
                "AllBeta=false",
                Some(FeatureGates {
                    fast_lease_keep_alive: false,
                    txn_mode_write_with_shared_buffer: false,
                    ..usual
                }),
                "all of a class",
            ),
            ("Foo=true", None, "unknown"),
            ("InitialCorruptCheck", None, "no value"),
            ("InitialCorruptCheck=maybe", None, "invalid boolean"),
        ] {
            assert_eq!(text.parse::<FeatureGates>().ok(), want, "{text:?}: {why}");
        }
        let all: FeatureGates = "AllAlpha=true".parse().expect("sound");
        assert!(all.compact_hash_check && all.stop_grpc_service_on_defrag && all.set_member_local_addr);
    }
}
