//! What callers ask of the [`crate::Store`], as typed values. The server makes them from protobuf.
//!
//! Fields mean what etcd's API says of the fields of the same name. Numbers out of range are kept as they
//! came where etcd gives them a meaning (a limit below zero is none).

pub use raft_base::types::request::{
    Alarm, AlarmKind, At, Compare, CompareResult, CompareTarget, DeleteRange, DeleteRangeAnswer, GroupStatus,
    KeyValue, LeaseGrant, LeaseStatus, Member, MemberChange, OwnedRange, Put, PutAnswer, Range, RangeAnswer,
    RangeChange, RetirementStage, SortOrder, SortTarget, Status, Txn, TxnAnswer, TxnOp, TxnOpAnswer,
};
