//! Load: works that call a server over and over, what drives them, and what is measured.
//!
//! Reading order: [`payload`] (keys and values), [`work`] (what one call is), [`known`], [`pages`], [`mixture`], [`transfer`],
//! [`pace`] (open loop), [`driver`], [`process`] (CPU, memory and disk of a process), [`report`].

pub(crate) mod affinity;
pub(crate) mod driver;
pub(crate) mod known;
pub(crate) mod mixture;
pub(crate) mod pace;
pub(crate) mod pages;
pub(crate) mod payload;
pub(crate) mod process;
pub(crate) mod report;
pub(crate) mod transfer;
pub(crate) mod work;
