//! Pins the bytes of every note, peer message and stored JSON document, against `tests/golden/version-N.txt`.
//!
//! LAYOUT of a line: `TYPE BYTES VALUE`. `VALUE` is the value as JSON, which names its fields and variants.
//! `BYTES` is hexadecimal, `-` for none, or `=` if the encoding is the JSON text itself. The value must
//! encode to the bytes, and the bytes must decode to the value.
//!
//! Every variant of every listed enum, and every kind of request, needs a line. A new one belongs in the file
//! of the format version that introduces it: write `?` for its bytes, and the failing test prints them. The
//! file of a released version never changes, except to follow a rename in `VALUE`, or to drop a peer message
//! that no supported release sends.

#[path = "../replication/src/golden/codec.rs"]
mod codec;

use std::collections::{BTreeMap, BTreeSet};

use engine::log::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::DiskReport;
use crate::cluster::Reachability;
use crate::consensus::StoredState;
use crate::local::Announcement;
use crate::local::identity::Identity;
use crate::read::history_protocol::{Opening, Span, Step, Stepped};
use crate::remote::{Found, Query};
use crate::replica::Report;
use crate::state::Note;
use crate::transfer::{Piece, Want};
use crate::transport::kinds;
use crate::types::auth::{Access, AuthChange, Caller};
use crate::types::request::{
    AlarmKind, At, CompareResult, CompareTarget, LeaseStatus, MemberChange, RangeChange, SortOrder,
    SortTarget, TxnOp, TxnOpAnswer,
};
use crate::types::{Command, Error, FormatVersion, Response, Result, Write};
use codec::{Codec, REPLICATION_TYPES, check_both_directions, lines};

/// The sources that define kinds of frames, each as `const NAME: u8`.
const KIND_SOURCES: [&str; 3] = [
    include_str!("../replication/src/transport/kinds.rs"),
    include_str!("../replication/src/consensus/wire.rs"),
    include_str!("../replication/src/transport/port.rs"),
];

impl Codec {
    fn json<T: Serialize + DeserializeOwned + 'static>(name: &'static str) -> Codec {
        let encode = |value: T| serde_json::to_vec(&value).expect("plain data");
        Codec::new::<T>(name, encode, |bytes| serde_json::from_slice(bytes).ok())
    }
}

fn codecs() -> Vec<Codec> {
    vec![
        Codec::new::<Note>("Note", |note| note.encode(), |bytes| Note::decode(bytes).ok()),
        Codec::new::<StoredState>(
            "StoredState",
            |state| state.encode().into(),
            |bytes| StoredState::open(Some(bytes)).ok(),
        ),
        Codec::json::<Identity>("Identity"),
        Codec::json::<crate::state::Predecessor>("Predecessor"),
        Codec::json::<crate::state::Lease>("Lease"),
        Codec::json::<crate::state::Source>("Source"),
        Codec::postcard::<Command>("ASK"),
        Codec::postcard::<(Result<At<Response>>, u64)>("ASK.response"),
        Codec::postcard::<(GroupId, Command)>("ASK_GROUP"),
        Codec::postcard::<(Result<At<Response>>, u64)>("ASK_GROUP.response"),
        Codec::postcard::<u64>("CONFIRM"),
        Codec::postcard::<Result<(u64, u64)>>("CONFIRM.response"),
        Codec::postcard::<(i64, bool)>("TIME_TO_LIVE"),
        Codec::postcard::<(Result<At<LeaseStatus>>, u64)>("TIME_TO_LIVE.response"),
        Codec::postcard::<Want>("IMAGE"),
        Codec::postcard::<Result<Piece>>("IMAGE.response"),
        Codec::postcard::<()>("REACH"),
        Codec::postcard::<Reachability>("REACH.response"),
        Codec::postcard::<u64>("LEAD_REQUESTED"),
        Codec::postcard::<()>("LEAD_REQUESTED.response"),
        Codec::postcard::<BTreeMap<u64, u64>>("LOG_COSTS"),
        Codec::postcard::<BTreeMap<u64, crate::consensus::LogCost>>("LOG_COSTS.response"),
        Codec::postcard::<()>("APPLIED"),
        Codec::postcard::<crate::replica::Position>("APPLIED.response"),
        Codec::postcard::<u64>("VOTERS"),
        Codec::postcard::<Option<BTreeSet<u64>>>("VOTERS.response"),
        Codec::json::<crate::types::activity::Query>("ACTIVITY"),
        Codec::json::<crate::accounting::Part>("ACTIVITY.response"),
        Codec::json::<crate::cluster::HealthRequest>("HealthRequest"),
        Codec::json::<crate::cluster::HealthResponse>("HealthResponse"),
        Codec::postcard::<()>("MEMBER_STATE"),
        Codec::postcard::<crate::MemberState>("MEMBER_STATE.response"),
        Codec::postcard::<()>("DISK"),
        Codec::postcard::<DiskReport>("DISK.response"),
        Codec::postcard::<FormatVersion>("PREPARE_VERSION"),
        Codec::postcard::<Result<()>>("PREPARE_VERSION.response"),
        Codec::postcard::<Report>("REPORT"),
        Codec::postcard::<()>("REPORT.response"),
        Codec::postcard::<(GroupId, Command)>("ASK_SET"),
        Codec::postcard::<(Result<At<Response>>, u64, Option<u64>)>("ASK_SET.response"),
        Codec::postcard::<bool>("SET_SUMMARY"),
        Codec::postcard::<Option<crate::cluster::SetSummary>>("SET_SUMMARY.response"),
        Codec::postcard::<crate::types::space::UsageQuery>("USAGE"),
        Codec::postcard::<Option<crate::types::space::Usage>>("USAGE.response"),
        Codec::postcard::<(bytes::Bytes, i64, usize)>("KEY_HISTORY"),
        Codec::postcard::<Option<crate::types::space::KeyHistory>>("KEY_HISTORY.response"),
        Codec::postcard::<crate::remote::SharesRequest>("QUOTA_SHARES"),
        Codec::postcard::<Option<Vec<Option<crate::replica::Share>>>>("QUOTA_SHARES.response"),
        Codec::postcard::<Query>("QUERY"),
        Codec::postcard::<Option<Found>>("QUERY.response"),
        Codec::postcard::<crate::watch::WatchRequest>("WATCH"),
        Codec::postcard::<Option<crate::watch::WatchResponse>>("WATCH.response"),
        Codec::postcard::<(u64, Span)>("OPEN_HISTORY"),
        Codec::postcard::<Option<Opening>>("OPEN_HISTORY.response"),
        Codec::postcard::<(u64, Step)>("READ_HISTORY"),
        Codec::postcard::<Result<Stepped>>("READ_HISTORY.response"),
        Codec::postcard::<Announcement>("Announcement"),
        // Enums within the above.
        Codec::postcard::<Access>("Access"),
        Codec::postcard::<AlarmKind>("AlarmKind"),
        Codec::postcard::<AuthChange>("AuthChange"),
        Codec::postcard::<Caller>("Caller"),
        Codec::postcard::<CompareResult>("CompareResult"),
        Codec::postcard::<CompareTarget>("CompareTarget"),
        Codec::postcard::<Error>("Error"),
        Codec::postcard::<Opening>("HistoryOpening"),
        Codec::postcard::<Step>("HistoryStep"),
        Codec::postcard::<Stepped>("HistoryStepped"),
        Codec::postcard::<MemberChange>("MemberChange"),
        Codec::postcard::<Piece>("Piece"),
        Codec::postcard::<RangeChange>("RangeChange"),
        Codec::postcard::<SortOrder>("SortOrder"),
        Codec::postcard::<SortTarget>("SortTarget"),
        Codec::postcard::<TxnOp>("TxnOp"),
        Codec::postcard::<TxnOpAnswer>("TxnOpAnswer"),
        Codec::postcard::<Write>("Write"),
        Codec::postcard::<Response>("WriteAnswer"),
        Codec::new::<String>(
            "Kind",
            |name| kinds().filter(|(known, _)| *known == name).map(|(_, kind)| kind).collect(),
            |bytes| kinds().find(|(_, kind)| [*kind] == bytes).map(|(name, _)| name.to_owned()),
        ),
    ]
}

/// Name and number of every kind of frame.
fn kinds() -> impl Iterator<Item = (&'static str, u8)> {
    KIND_SOURCES.iter().flat_map(|source| source.lines()).filter_map(|line| {
        let (name, number) = line.split_once("const ")?.1.strip_suffix(';')?.split_once(": u8 = ")?;
        let number = match number {
            "FIRST_KIND" => kinds::FIRST_KIND,
            "u8::MAX" => u8::MAX,
            number => number.parse().expect("a kind is a literal"),
        };
        (name != "FIRST_KIND").then_some((name, number))
    })
}

/// The types, variants and frame kinds that the golden file's `lines` do not cover.
fn missing(lines: &[[&str; 3]]) -> Vec<String> {
    let mut needed = Vec::new();
    for (name, _) in kinds() {
        needed.push(format!("Kind::{name}"));
        // The only frame without a body or a response.
        if name != "ALIVE" {
            needed.extend([name.to_owned(), format!("{name}.response")]);
        }
    }
    codec::missing(lines, &codecs(), needed)
}

#[test]
fn golden_values_and_bytes_match_in_both_directions() {
    let codecs = codecs();
    for [name, ..] in lines() {
        assert!(
            REPLICATION_TYPES.contains(&name) || codecs.iter().any(|codec| codec.name == name),
            "no type {name}"
        );
    }
    check_both_directions(&codecs);
}

#[test]
fn every_variant_and_request_kind_has_golden_bytes() {
    let missing = missing(&lines().collect::<Vec<_>>());
    assert!(missing.is_empty(), "gate these on a new format version, and add golden lines: {missing:?}");
}

#[test]
fn a_variant_or_kind_without_golden_bytes_is_reported() {
    for (name, value, want) in [
        ("Note", "\"Mark\"", "Note::Mark"),
        ("Error", "\"LeaderChanged\"", "Error::LeaderChanged"),
        ("Kind", "\"GONE\"", "Kind::GONE"),
    ] {
        let others: Vec<_> = lines().filter(|line| (line[0], line[2]) != (name, value)).collect();
        assert_eq!(missing(&others), [want]);
    }
}
