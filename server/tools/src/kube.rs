//! Parses Kubernetes objects as kube-apiserver stores them. Nothing here does I/O.
//!
//! `layout` handles the keys. `object` decodes the values into types, and `field` extracts any field for a
//! comparison. `transition` knows the changes that Kubernetes never makes, `encryption` the names of
//! encryption keys, and `lease` the record of a leader election.

mod encryption;
mod field;
mod layout;
mod lease;
mod object;
mod transition;

pub(crate) use encryption::encryption_key;
pub(crate) use layout::{DEFINITIONS, Layout};
pub(crate) use lease::Lease;
pub(crate) use object::{ClaimSpec, Object, Reference, ServiceSpec, VolumeSpec, has_magic, is_opaque, spec};
pub(crate) use transition::{is_allocated_claim, is_unfinished_job, unsafe_change};
