//! Parses Kubernetes objects as kube-apiserver stores them: `layout` handles the keys, and `object` the
//! values. Neither does I/O.

mod layout;
mod object;

pub(crate) use layout::Layout;
pub(crate) use object::{ClaimSpec, Object, ServiceSpec, VolumeSpec, is_opaque, spec};
