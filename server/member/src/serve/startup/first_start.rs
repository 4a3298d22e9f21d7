//! Checks, at the first start on restored or imported data, that the flags describe the cluster that the data
//! was created for.
//!
//! | the data was created for | the flags describe | result |
//! | --- | --- | --- |
//! | any members | the same peer URLs, or no cluster at all | the member keeps its stored identity |
//! | one member, which is the default | another new cluster | the member takes its identity from the flags |
//! | several members | another cluster, or another member of the same cluster | rejected |
//! | any members | joining another cluster, or nothing valid | rejected |
//!
//! Later starts ignore these flags, as etcd does, except in [`check_alone`]. So does the first start of a member that has already run as
//! etcd under the same peer URLs: its `--initial-cluster` is outdated if members were added or removed since.

use std::sync::Arc;

use engine::disk::DirDisk;
use engine::{Engine, Opened, Options};
use raft::request::Member;
use raft::{Identity, Origin, Unstarted};
use sorted::VecSet;

use super::decision::is_alone_by_mistake;
use super::sets;
use crate::config::{Config, Resolver};
use crate::data_dir::{ETCD_SOURCE, JOINING, REBUILD};
use crate::errors::ServeError;
use crate::import::in_place;
use crate::settings::Settings;

/// The default of `--initial-advertise-peer-urls`.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The identity that imported etcd data adopts from the flags; `None` if it keeps `stored`.
///
/// # Errors
/// [`ServeError::Config`] if it belongs to another cluster than the flags describe.
pub(super) fn adopted_by_etcd_data(
    config: &Config,
    stored: &Origin,
    has_run: bool,
) -> Result<Option<Origin>, ServeError> {
    let config = &config.spelled_as(stored, has_run);
    reconcile(stored, &described_for_etcd(config, stored, has_run), config.force_new_cluster)
}

/// If the data directory has a stored identity, uses it to fill in the parts of `settings.bootstrap` that the
/// flags do not specify.
pub(crate) fn describe(config: &Config, settings: &mut Settings) {
    // Errors are reported when the store is opened.
    let disk = DirDisk::open_unlocked(&settings.data_dir).ok();
    if let Some(disk) = disk
        && let Ok(Some(identity)) = Identity::load(&disk)
    {
        // An import in place has compared the flags already. A member that copies a store needs their peer
        // URLs, and `check_alone` their number.
        let is_checked = settings.data_dir.join(ETCD_SOURCE).exists()
            && !(identity.origin.members.len() == 1 && in_place::was_restored(&disk))
            && ![JOINING, REBUILD].iter().any(|name| settings.data_dir.join(name).exists());
        settings.bootstrap = if is_checked {
            Ok(identity.origin)
        } else {
            described(&config.spelled_as(&identity.origin, false), &identity.origin)
        };
    }
}

/// At the first start on restored or imported data, reconciles the stored identity with the flags, following
/// the table in the module's documentation. Returns the store and its identity.
///
/// # Errors
/// [`ServeError::Config`] if the start is rejected; [`ServeError::Store`] and [`ServeError::Open`] from the
/// disk.
pub(crate) fn check(
    settings: &Settings,
    options: &Options,
    opened: Opened,
    identity: Identity,
    is_forced: bool,
) -> Result<(Opened, Identity), ServeError> {
    if !Unstarted::is(&opened, &identity)? {
        return Ok((opened, identity));
    }
    let adopted = reconcile(&identity.origin, &settings.bootstrap, is_forced)?;
    if let Some(origin) = &adopted {
        sets::check_adoption(settings, &identity.origin, origin)?;
    }
    let disk = Arc::clone(opened.engine.disk());
    let store = Unstarted::open(opened, identity)?;
    let identity = match adopted {
        Some(origin) => {
            tracing::info!(
                initial_cluster = pairs(&origin),
                "restored data takes its members from the flags"
            );
            store.adopt(origin)?
        }
        None => store.complete()?,
    };
    Ok((Engine::open(disk, options.clone()).map_err(ServeError::Open)?, identity))
}

/// Checks a member that has always been a cluster by itself, although the flags list several. If it was
/// restored, the others were probably restored too, and each would serve its own copy.
///
/// # Errors
/// [`ServeError::Config`] for a restored member. Any other only gets a warning, since etcd starts with it.
pub(crate) fn check_alone(settings: &Settings, store: &raft::Store) -> Result<(), ServeError> {
    let listed = settings.bootstrap.as_ref().map_or(0, |origin| origin.members.len());
    if !is_alone_by_mistake(listed, store.was_always_alone()) {
        return Ok(());
    }
    if store.was_imported() {
        return Err(ServeError::Config(format!(
            "--initial-cluster lists {listed} members, but this restored or imported directory has already run as a cluster of one. \
             Restore every member again, and start them with these flags. To keep this member's data instead, start it with only \
             itself in --initial-cluster, and add the others with `etcdctl member add` and empty directories"
        )));
    }
    tracing::warn!(
        listed,
        "this member is a single-member cluster, and --initial-cluster is ignored after the first start; add the others with \
         `etcdctl member add`"
    );
    Ok(())
}

/// The cluster that the flags describe. Anything that they do not specify is taken from `stored`: etcd's own
/// recovery procedure starts restored members without `--initial-cluster`.
fn described(config: &Config, stored: &Origin) -> Result<Origin, String> {
    let flags = config.bootstrap(Resolver::OFFLINE).map_err(|error| error.to_string());
    let advertised = &config.initial_advertise_peer_urls;
    let has_peer_urls = advertised[..] != [DEFAULT_PEER_URL];
    let is_founder = has_peer_urls && flags.as_ref().is_ok_and(|origin| origin.founds);
    if config.has_initial_cluster || stored.members.len() == 1 && (is_founder || config.discovery.is_some()) {
        return flags;
    }
    let is_me = |member: &&Member| has_peer_urls && urls(member) == advertised.iter().collect();
    let member_id = stored.members.iter().find(is_me).map_or(stored.member_id, |member| member.id);
    Ok(Origin { member_id, ..stored.clone() })
}

/// The cluster that the flags describe, for imported etcd data. Returns `stored` if etcd has run as this
/// member with the same peer URLs.
fn described_for_etcd(config: &Config, stored: &Origin, has_run: bool) -> Result<Origin, String> {
    let advertised = config.initial_advertise_peer_urls.iter().collect();
    let is_same_member = has_run && own(stored).is_some_and(|own| urls(own) == advertised);
    if is_same_member { Ok(stored.clone()) } else { described(config, stored) }
}

/// Reconciles the `stored` identity with the flags. Returns the identity to adopt, or `None` to keep the
/// stored one.
fn reconcile(
    stored: &Origin,
    described: &Result<Origin, String>,
    forces_new_cluster: bool,
) -> Result<Option<Origin>, ServeError> {
    let flags = match described {
        // That flag describes the cluster: this member alone.
        _ if forces_new_cluster => return Ok(None),
        Ok(origin) if is_same(origin, stored) => return Ok(None),
        Ok(origin) if origin.founds && stored.members.len() == 1 => return Ok(Some(origin.clone())),
        Ok(origin) => {
            let state = if origin.founds { "" } else { " --initial-cluster-state=existing" };
            format!("the flags specify {}{state}", as_flags(origin))
        }
        Err(reason) => format!("the flags describe no cluster ({reason})"),
    };
    let remedy = if stored.members.len() == 1 {
        "Start it with --initial-cluster-state=new and an --initial-cluster of all members that have this data"
    } else {
        "Start it once with the flags it was created for, or restore it again with the flags of this start"
    };
    let created = as_flags(stored);
    Err(ServeError::Config(format!("the data was restored or imported for {created}, but {flags}. {remedy}")))
}

/// Whether both origins have the same peer URLs, for this member and for all members. IDs are not compared: a
/// restore often uses a different cluster token.
fn is_same(one: &Origin, other: &Origin) -> bool {
    fn all(origin: &Origin) -> VecSet<VecSet<&String>> {
        origin.members.iter().map(urls).collect()
    }
    all(one) == all(other) && own(one).map(urls) == own(other).map(urls)
}

fn own(origin: &Origin) -> Option<&Member> {
    origin.members.iter().find(|member| member.id == origin.member_id)
}

fn urls(member: &Member) -> VecSet<&String> {
    member.peer_urls.iter().collect()
}

fn as_flags(origin: &Origin) -> String {
    let (name, urls) =
        own(origin).map(|member| (&member.name[..], &member.peer_urls[..])).unwrap_or_default();
    format!(
        "--name={name} --initial-advertise-peer-urls={} --initial-cluster={}",
        urls.join(","),
        pairs(origin)
    )
}

/// The members in the notation of `--initial-cluster`.
fn pairs(origin: &Origin) -> String {
    let members = origin.members.iter();
    let pairs =
        members.flat_map(|member| member.peer_urls.iter().map(|url| format!("{}={url}", member.name)));
    pairs.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Invocation, load};

    fn config(args: &str) -> Config {
        let args = args
            .replace("THREE", "--initial-cluster=a=http://a:1,b=http://b:1,c=http://c:1")
            .replace("AS_A", "--name=a --initial-advertise-peer-urls=http://a:1")
            .replace("AS_B", "--name=b --initial-advertise-peer-urls=http://b:1");
        match load(args.split_whitespace().map(Into::into), std::iter::empty()) {
            Ok(Invocation::Serve(config)) => Config::clone(&config),
            _ => panic!("{args} is no configuration"),
        }
    }

    #[test]
    fn a_member_that_ran_as_etcd_keeps_its_cluster_despite_outdated_flags() {
        let (keeps, adopts, rejected) = (Some(false), Some(true), None);
        let alone = "AS_A --initial-cluster=a=http://a:1";
        for (members, has_run, started, want, why) in [
            ("AS_A THREE", true, alone, keeps, "kubeadm's first node"),
            (alone, true, "AS_A THREE --initial-cluster-state=existing", keeps, "the others were removed"),
            ("AS_A THREE", true, "AS_B THREE", rejected, "another member's directory"),
            ("AS_A THREE", false, alone, rejected, "restored for three"),
            (alone, false, "AS_A THREE", adopts, "restored for one"),
        ] {
            let (stored, config) = (config(members).bootstrap(Resolver::OFFLINE).unwrap(), config(started));
            let got = reconcile(&stored, &described_for_etcd(&config, &stored, has_run), false);
            assert_eq!(got.as_ref().ok().map(Option::is_some), want, "{why}: {got:?}");
        }
    }

    #[test]
    fn restored_data_starts_as_the_cluster_that_the_flags_describe_or_not_at_all() {
        let (keeps, adopts, rejected) = (Some(false), Some(true), None);
        for (restored, started, want, why) in [
            ("", "", keeps, "no flags at all"),
            ("", "AS_A THREE", adopts, "restored without flags"),
            ("", "AS_A", adopts, "a single member at its own URL"),
            ("", "--initial-advertise-peer-urls=http://a:1", keeps, "no cluster is described"),
            ("", "AS_A THREE --initial-cluster-state=existing", rejected, "it would not join"),
            ("", "--name=d THREE", rejected, "not one of the three"),
            ("", "AS_A --discovery-srv=example.test", rejected, "the members are unknown"),
            ("AS_A", "", keeps, "defaults describe nothing"),
            ("AS_A THREE", "AS_A THREE", keeps, "the same flags"),
            ("AS_A THREE --initial-cluster-token=new", "AS_A THREE", keeps, "the restore had its own token"),
            ("AS_A THREE", "AS_A THREE --initial-cluster-state=existing", keeps, "the same members"),
            ("AS_A THREE", "AS_A", keeps, "etcd's recovery procedure"),
            ("AS_A THREE", "AS_A --discovery-srv=example.test", keeps, "discovery is over"),
            ("AS_A THREE", "AS_B", rejected, "a copy of another member's directory"),
            ("AS_A THREE", "AS_B THREE", rejected, "the same"),
            ("AS_A THREE", "AS_A --initial-cluster=a=http://a:1", rejected, "it would split from the others"),
            ("AS_A THREE", "AS_A --initial-cluster=a=http://a:1 --force-new-cluster", keeps, "on purpose"),
        ] {
            let (stored, config) = (config(restored).bootstrap(Resolver::OFFLINE).unwrap(), config(started));
            let got = reconcile(&stored, &described(&config, &stored), config.force_new_cluster);
            assert_eq!(got.as_ref().ok().map(Option::is_some), want, "{why}: {got:?}");
        }
    }
}
