//! Implements the `keelsonpb.BackupReports` gRPC service. A client calls it after storing a backup, to update
//! the member's metric for the time of its last backup.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use super::Context;
use crate::metrics::grpc::Method;
use crate::protocol::pb::keelsonpb as pb;

#[derive(Debug, Clone)]
pub(crate) struct BackupReportsApi(pub(super) Arc<Context>);

/// The gRPC methods.
impl BackupReportsApi {
    pub(super) async fn backup_stored(
        &self,
        request: Request<pb::BackupStoredRequest>,
    ) -> Result<Response<pb::BackupStoredResponse>, Status> {
        let call = self.0.begin(Method::BackupReportsBackupStored, request.metadata())?;
        self.0.metrics.last_backup.incremental.set_to_now();
        call.answer(Ok(pb::BackupStoredResponse { header: self.0.header(self.0.store.revision()) }))
    }
}
