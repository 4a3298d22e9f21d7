//! Reads the cluster's log from one member of each replica set, and has all endpoints retain it, so that another
//! member can take over.

use std::time::Duration;

use bytes::Bytes;
use raft::sets::SetId;
use raft::{LogEnd, LogPage, LogPosition};
use tokio::sync::watch;
use tonic::Status;

use super::super::sets;
use super::INTERVAL;
use crate::client::{Client, ClientError, ClientOptions, within};
use crate::protocol::pb::etcdserverpb::ResponseHeader;
use crate::protocol::pb::keelsonpb as pb;

/// The time limit of a request. It doubles with each failure in a row, in case the cluster is only slow.
const TIMEOUT_MIN: Duration = Duration::from_millis(1500);
const TIMEOUT_MAX: Duration = Duration::from_secs(32);
/// The pause before an endpoint that has failed is asked to retain the log again.
const HOLD_PAUSE: Duration = Duration::from_secs(10);

type Result<T> = std::result::Result<T, ClientError>;

/// The end of the cluster's log, as a quorum has confirmed it.
pub(super) struct Confirmed {
    pub(super) end: LogEnd,
    pub(super) cluster_id: u64,
    /// The member's clock, in Unix milliseconds.
    pub(super) member_ms: u64,
}

/// The connections through which the log is read.
pub(super) struct Reader {
    options: ClientOptions,
    /// Identifies the location to the members.
    id: u64,
    /// The raft index up to which the members need not retain the log.
    stored: watch::Sender<u64>,
    /// The member that confirms the end, and sends the home log.
    first: Option<Client>,
    /// A member of each other replica set.
    others: Vec<(SetId, Client)>,
    /// The endpoint of the last request.
    asked: String,
    /// The endpoint that failed last.
    failed: String,
    timeout: Duration,
}

impl Reader {
    /// Starts the tasks that retain the log. They end with the reader.
    pub(super) fn new(options: &ClientOptions, id: u64) -> Reader {
        let stored = watch::Sender::new(0);
        for endpoint in &options.endpoints {
            crate::util::task::spawn(retain(options.only(endpoint), id, stored.subscribe()));
        }
        let (options, asked, failed) = (options.clone(), String::new(), String::new());
        Reader { options, id, stored, first: None, others: Vec::new(), asked, failed, timeout: TIMEOUT_MIN }
    }

    /// Has the members retain the log from now on, and release it up to raft index `stored`.
    pub(super) fn release(&self, stored: u64) {
        self.stored.send_replace(stored);
    }

    pub(super) async fn end(&mut self) -> Result<Confirmed> {
        let first = match &self.first {
            Some(first) => first.clone(),
            None => self.first.insert(within(TIMEOUT_MAX, Client::connect(&self.options)).await?).clone(),
        };
        first.endpoint().clone_into(&mut self.asked);
        let request = pb::LogEndRequest { reader: self.id, stored: *self.stored.borrow() };
        let response = within(self.timeout, first.backup_log().log_end(request)).await?;
        let pb::LogEndResponse { header, end, time_ms } = response.into_inner();
        let end = serde_json::from_str(&end).map_err(|error| invalid(&error.to_string()))?;
        let ResponseHeader { cluster_id, .. } = header.unwrap_or_default();
        Ok(Confirmed { end, cluster_id, member_ms: time_ms })
    }

    /// Reads the next page of the home log after `after` and towards `end`, with the first member's other groups.
    /// `None` if that member cannot continue `after`.
    pub(super) async fn page(&mut self, after: LogPosition, end: &LogEnd) -> Result<Option<LogPage>> {
        let first = self.first.clone().expect("it has told the end");
        self.read(&first, after, end.position.index, false).await
    }

    /// Reads the next page of the groups of `set`, as far as the home entry `upto` orders them.
    pub(super) async fn page_of_set(
        &mut self,
        set: SetId,
        (after, upto): (LogPosition, u64),
        end: &LogEnd,
    ) -> Result<Option<(Bytes, LogPosition)>> {
        if !self.others.iter().any(|(known, _)| *known == set) {
            let first = self.first.clone().expect("it has told the end");
            let needed = [(set, end.sets[&set].clone())].into();
            let chosen = sets::choose(&first, &self.options, &needed, &self.failed);
            self.others.extend(within(TIMEOUT_MAX, chosen).await?);
        }
        let (_, client) = self.others.iter().find(|(known, _)| *known == set).expect("it was chosen").clone();
        Ok(self.read(&client, after, upto, true).await?.map(|page| (page.entries, page.end)))
    }

    /// Notes that the log was read to its end.
    pub(super) fn succeed(&mut self) {
        self.timeout = (self.timeout / 2).max(TIMEOUT_MIN);
    }

    /// Gives up the connections, so that the next request goes to other members. Returns the one that failed.
    pub(super) fn fail(&mut self) -> String {
        self.timeout = (self.timeout * 2).min(TIMEOUT_MAX);
        (self.first, self.others) = (None, Vec::new());
        let asked = std::mem::take(&mut self.asked);
        self.options.demote(&asked);
        self.failed.clone_from(&asked);
        asked
    }

    /// Updates the member's metric of the last backup. If that fails, the next call does.
    pub(super) async fn report_stored(&self) {
        if let Some(first) = &self.first {
            _ = within(TIMEOUT_MIN, first.backup_reports().backup_stored(pb::BackupStoredRequest {})).await;
        }
    }

    async fn read(
        &mut self,
        client: &Client,
        after: LogPosition,
        upto: u64,
        omits_home: bool,
    ) -> Result<Option<LogPage>> {
        client.endpoint().clone_into(&mut self.asked);
        let request = pb::LogPageRequest { after: after.index, mark: after.mark, upto, omits_home };
        let response = within(self.timeout, client.backup_log().log_page(request)).await?;
        let pb::LogPageResponse { entries, last, mark, has_changes, .. } = response.into_inner();
        match last {
            0 => Ok(None),
            _ if last <= after.index || last > upto => Err(invalid("its page is not the requested one")),
            _ => Ok(Some(LogPage { entries, end: LogPosition { index: last, mark }, has_changes })),
        }
    }
}

/// Has the one endpoint of `options` retain the log after `stored`, whenever that is set.
async fn retain(options: ClientOptions, reader: u64, mut stored: watch::Receiver<u64>) {
    let mut client = None;
    while stored.changed().await.is_ok() {
        let request = pb::LogEndRequest { reader, stored: *stored.borrow_and_update() };
        let known = client.take();
        let renew = async {
            let client = match known {
                Some(client) => client,
                None => Client::connect(&options).await?,
            };
            client.backup_log().log_end(request).await?;
            Ok::<_, ClientError>(client)
        };
        // The reader reports the failures that matter.
        match within(TIMEOUT_MAX, renew).await {
            Ok(renewed) => client = Some(renewed),
            Err(error) => tokio::time::sleep(if error.is_transient() { INTERVAL } else { HOLD_PAUSE }).await,
        }
    }
}

fn invalid(reason: &str) -> ClientError {
    Status::invalid_argument(format!("the endpoint sent an invalid log: {reason}")).into()
}
