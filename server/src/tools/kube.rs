//! How kube-apiserver stores objects: `layout` has the keys, `object` the values. Neither does I/O.

mod layout;
mod object;

pub(crate) use layout::Layout;
pub(crate) use object::{ClaimSpec, Object, ServiceSpec, VolumeSpec, is_opaque, spec};
