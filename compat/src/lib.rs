//! A user of every public item of every crate in each release. The test is that it compiles.
//!
//! An error here means that a change breaks code written against that release; the comment at the end of the
//! line names the item. `scripts/upgrade/api.py` generates the included files. Their functions are private
//! and unused, so no code is generated for them.
//!
//! `file_format` checks the file format pages of the manual against what a release wrote, and `charts` the
//! values of the Helm charts. `embedded` opens a store of the released library. [`surface`] serves the tests
//! of the crates that have a binary. `property_seed` checks that property tests are repeatable.

#![allow(
    unused,
    deprecated,
    irrefutable_let_patterns,
    clippy::all,
    reason = "generated code that is never run"
)]

#[cfg(test)]
mod release_c6e6d92 {
    include!("../releases/c6e6d92/api.rs");
}

#[cfg(test)]
mod release_1068678 {
    include!("../releases/1068678/api.rs");

    // The constants that api-changed.txt mentions.
    use models::{Bug, Event};
    const _: Bug = Bug::LockAskedOnce;
    const _: [Event; 4] = [Event::AcrossCommit, Event::AuthChange, Event::Birth, Event::RefusedProposal];
}

#[cfg(test)]
mod release_26b16b3 {
    include!("../releases/26b16b3/api.rs");
}

#[cfg(test)]
mod release_26ac069 {
    include!("../releases/26ac069/api.rs");
}

#[cfg(test)]
mod release_5bcff03 {
    include!("../releases/5bcff03/api.rs");
}

#[cfg(test)]
mod release_76b3ec2 {
    include!("../releases/76b3ec2/api.rs");
}

#[cfg(test)]
mod release_d0553f03 {
    include!("../releases/d0553f03/api.rs");
}

#[cfg(test)]
mod release_30f283f4 {
    include!("../releases/30f283f4/api.rs");
}

#[cfg(test)]
mod release_d1a992d1 {
    include!("../releases/d1a992d1/api.rs");
}

#[warn(unused, clippy::all)]
pub mod archive;
#[warn(unused, clippy::all)]
pub mod surface;

#[cfg(test)]
#[warn(unused, clippy::all)]
mod charts;

#[cfg(test)]
#[warn(unused, clippy::all)]
mod embedded;

#[cfg(test)]
#[warn(unused, clippy::all)]
mod file_format;

#[cfg(test)]
#[warn(unused, clippy::all)]
mod property_seed;

#[cfg(test)]
mod futures;
