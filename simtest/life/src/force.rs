//! `--force-new-cluster` after the loss of a quorum. The survivor keeps every revision that it has served,
//! and the clients' history continues from there.

use rand::Rng;

use super::history::record::Finding;
use super::loss::Remedy;
use super::run::Life;
use super::{Result, checks};

impl Life {
    /// Loses a majority under load, forces a new cluster from a survivor, and adds two members. The flag is
    /// often forgotten.
    pub(super) async fn force_new_cluster(&mut self) -> Result {
        let is_forgotten = self.random.random_ratio(2, 3);
        self.report("step", if is_forgotten { "ForceAndKeepFlag" } else { "Force" });
        let fault = self.faults.take_planned();
        let loss = self.lose_quorum(Remedy::Force).await?;
        let (survivor, served) = (loss.survivors[0], loss.served);
        self.workload.rewind(served);

        self.faults.plan(fault);
        self.cluster.member(survivor).has_force_flag = true;
        self.cluster.start(survivor)?;
        self.occasion().await?;
        self.resume_clients(served).await?;
        if !is_forgotten {
            self.cluster.stop(survivor).await?;
            let member = self.cluster.member(survivor);
            member.has_force_flag = false;
            member.flags.retain(|flag| !flag.starts_with("--initial-cluster-state"));
            member.flags.push("--initial-cluster-state=existing".to_owned());
            self.cluster.start(survivor)?;
            self.settle().await?;
        }
        self.grow_after(&loss).await
    }

    /// Continues the history on a cluster that must have kept it up to `served`.
    async fn resume_clients(&mut self, served: i64) -> Result {
        let number = self.cluster.numbers()[0];
        let (revision, _) = checks::first_list(&mut self.cluster, number).await?;
        if revision < served {
            return Err(Finding::new(
                "lost",
                format!("revision {revision} is left, the survivor had served {served}"),
            ));
        }
        self.start_clients();
        self.settle().await
    }
}
