//! Defines the flags with which `keelson restore` and `keelson diff` select keys and a revision or time.

use std::ffi::{OsStr, OsString};

use bytes::Bytes;

use super::Failure;
use super::moment::Moment;
use super::space::key;
use crate::backup::At;
use crate::backup::undo::{Point, Selection};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("selection").multiple(true))]
pub(super) struct SelectionFlags {
    /// Select a Kubernetes namespace and all objects in it, including custom resources; repeatable
    #[arg(long, value_name = "NAME", group = "selection", value_parser = namespace)]
    pub(super) namespace: Vec<String>,
    /// Select the keys with this prefix; repeatable
    #[arg(long, value_name = "KEY", group = "selection")]
    prefix: Vec<OsString>,
    /// Select this key; repeatable
    #[arg(long, value_name = "KEY", group = "selection")]
    exact_key: Vec<OsString>,
    /// kube-apiserver's --etcd-prefix
    #[arg(long, value_name = "PREFIX", default_value = "/registry", requires = "selection")]
    etcd_prefix: String,
    /// Decode \xNN and \\ in keys and prefixes, as they are printed
    #[arg(long, requires = "selection")]
    escaped: bool,
    /// Take each deleted key from just before its own deletion. Under a prefix, this covers the last deletion
    /// and the 5 minutes before it; with KEY, all deletions from that of KEY on. The default with --namespace
    #[arg(long, value_name = "KEY", require_equals = true, requires = "selection", conflicts_with = "at")]
    before_delete: Option<Option<OsString>>,
}

impl SelectionFlags {
    /// The keys that the flags select; `None` if no such flag is set.
    pub(super) fn selection(&self) -> Result<Option<Selection>, Failure> {
        if self.namespace.is_empty() && self.prefix.is_empty() && self.exact_key.is_empty() {
            return Ok(None);
        }
        let mut selection = Selection::default().etcd_prefix(&self.etcd_prefix);
        for name in &self.namespace {
            selection = selection.namespace(name);
        }
        for prefix in &self.prefix {
            selection = selection.prefix(&key(prefix, self.escaped)?);
        }
        for key in &self.exact_key {
            selection = selection.key(&self.key(key)?);
        }
        Ok(Some(selection))
    }

    /// The restore point that `--at` or these flags give, if any.
    pub(super) fn point(&self, at: Option<Moment>, has_backups: bool) -> Result<Option<Point>, Failure> {
        Ok(match (at, &self.before_delete) {
            (Some(at), _) => Some(point_at(at, has_backups)?),
            (None, Some(Some(key))) => Some(Point::BeforeDelete(Some(self.key(key)?))),
            (None, None) if self.namespace.is_empty() => has_backups.then_some(Point::Missing),
            (None, _) => Some(Point::BeforeDelete(None)),
        })
    }

    fn key(&self, argument: &OsStr) -> Result<Bytes, Failure> {
        if argument.is_empty() {
            Err(Failure::usage("KEY must not be empty"))
        } else {
            key(argument, self.escaped)
        }
    }
}

/// Converts `moment` to a restore point. Without backups, rejects `REVISION@BACKUP` and times in the future.
fn point_at(moment: Moment, has_backups: bool) -> Result<Point, Failure> {
    match moment {
        _ if has_backups => Ok(Point::At(moment.at)),
        Moment { backup_ms: Some(_), .. } => Err(Failure::usage("REVISION@BACKUP needs --from")),
        Moment { at: At::Time(time_ms), .. }
            if time_ms > jiff::Timestamp::now().as_millisecond().unsigned_abs() =>
        {
            Err(Failure::usage("that time is in the future; check its zone"))
        }
        _ => Ok(Point::At(moment.at)),
    }
}

fn namespace(name: &str) -> Result<String, &'static str> {
    if (1..=63).contains(&name.len()) && name.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    {
        Ok(name.to_owned())
    } else {
        Err("a namespace has 1 to 63 lowercase letters, digits and hyphens")
    }
}
