//! The first start of a member: who is in its cluster, and which ids that makes.
//!
//! Only for a member without data. One that has data goes by it, whatever the flags say, as etcd does; so these rules
//! are not applied when the configuration is loaded, but when whoever knows the data directory asks.

use raft::request::Member;
use raft::{Division, Identity, Origin};
use sorted::VecSet;

use super::flags::ClusterState;
use super::ids;
use super::resolver::Resolver;
use super::settings::Config;
use crate::errors::ConfigError;
use crate::values::members::{InitialMember, pairs};
use crate::values::url::Url;

impl Config {
    /// Checks who founds the cluster, or is in it, and computes the ids. Those of a cluster that exists are only what
    /// they would be in a new one: its members have to be asked. Replica sets are not formed yet: see
    /// [`Identity::with_replication_factor`]. No name is resolved here; [`Settings::from_config`] does that.
    /// `resolver` compares the advertised URLs with the listed ones.
    ///
    /// [`Settings::from_config`]: crate::settings::Settings::from_config
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] if `--initial-cluster` does not name this member with exactly the URLs it advertises,
    /// or names a URL twice; if they do not form replica sets; or if they are still to be discovered.
    pub fn bootstrap(&self, resolver: Resolver) -> Result<Origin, ConfigError> {
        if self.discovery.is_some() {
            return Err(ConfigError::invalid("the members of the cluster have not been discovered yet"));
        }
        let Some(myself) = self.initial_cluster.iter().find(|member| member.name == self.name) else {
            return Err(ConfigError::invalid_with_hint(
                format!("couldn't find local name {:?} in the initial cluster configuration", self.name),
                format!("--initial-cluster must contain {}=URL", self.name),
            ));
        };
        let listed: Vec<String> = myself.peer_urls.iter().map(|url| url.as_str().to_owned()).collect();
        if self.initial_cluster_state == ClusterState::New
            && !resolver.is_same(&self.initial_advertise_peer_urls, &listed)
        {
            self.check_advertised(&listed)?;
        }
        let mut seen = VecSet::new();
        if !self.initial_cluster.iter().flat_map(|member| &member.peer_urls).all(|url| seen.insert(url)) {
            return Err(ConfigError::invalid(format!(
                "initial cluster {} has duplicate url",
                pairs(&self.initial_cluster)
            )));
        }
        let member = |member: &InitialMember| {
            let peer_urls: Vec<String> = member.peer_urls.iter().map(|url| url.as_str().to_owned()).collect();
            let id = ids::member_id(&peer_urls, &self.initial_cluster_token);
            Member { id, name: member.name.clone(), peer_urls, ..Member::default() }
        };
        let members: Vec<Member> = self.initial_cluster.iter().map(member).collect();
        let mut ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        let mut division = self.division();
        ids.extend(division_id(&division));
        if self.replication_factor.is_some_and(|factor| members.len() > factor as usize) {
            // Each set gets a group, whatever --raft-groups says.
            division.boundaries.clone_from(&self.raft_boundaries);
        }
        let origin = Origin {
            division,
            cluster_id: ids::cluster_id(&ids),
            member_id: ids::member_id(&listed, &self.initial_cluster_token),
            founds: self.initial_cluster_state == ClusterState::New,
            members,
        };
        if let Some(factor) = self.replication_factor.filter(|_| origin.founds) {
            let founder = Identity::new(origin.clone(), 0).with_replication_factor(factor);
            founder.map_err(|error| ConfigError::invalid(format!("--initial-cluster: {error}")))?;
        }
        Ok(origin)
    }

    /// Gives the origin of an etcd member the raft groups of the flags. As in a new cluster, they are part of the cluster ID.
    pub fn apply_raft_groups(&self, origin: &mut Origin) {
        origin.division = self.division();
        if let Some(id) = division_id(&origin.division) {
            origin.cluster_id = ids::cluster_id(&[origin.cluster_id, id]);
        }
    }

    fn division(&self) -> Division {
        match self.raft_groups {
            0 | 1 => Division::default(),
            groups => Division { groups, boundaries: self.raft_boundaries.clone() },
        }
    }

    /// This member as it would be listed.
    pub fn myself(&self) -> InitialMember {
        let urls = self.initial_advertise_peer_urls.iter();
        let peer_urls = urls.map(|url| url.parse().expect("it was read as a URL")).collect();
        InitialMember { name: self.name.clone(), peer_urls }
    }

    /// The same configuration with the members that were discovered.
    pub fn founded_by(&self, members: Vec<InitialMember>) -> Config {
        Config { initial_cluster: members, discovery: None, ..self.clone() }
    }

    /// The same configuration, with peer URLs that mean a member of `stored` written as they are there, so that texts can be compared.
    /// Advertised URLs that mean none are written as in `--initial-cluster`. Blocks while names are resolved.
    ///
    /// Data for a single member takes its URLs from the flags, unless the member `has_run` with it.
    pub fn spelled_as(&self, stored: &Origin, has_run: bool) -> Config {
        let mut config = self.clone();
        let texts = |member: &InitialMember| member.peer_urls.iter().map(Url::to_string).collect::<Vec<_>>();
        let known = stored.members.iter().filter(|_| has_run || stored.members.len() > 1);
        let known: Vec<_> = known.map(|member| &member.peer_urls).collect();
        let listed: Vec<_> = self.initial_cluster.iter().map(texts).collect();
        if listed.len() == known.len() {
            for (member, index) in config.initial_cluster.iter_mut().zip(Resolver::ONCE.pair(&listed, &known))
            {
                let urls = index.and_then(|index| known[index].iter().map(|url| url.parse().ok()).collect());
                if let Some(urls) = urls {
                    member.peer_urls = urls;
                }
            }
        }
        let advertised = &mut config.initial_advertise_peer_urls;
        let own = config.initial_cluster.iter().find(|member| member.name == self.name).map(texts);
        if let [Some(index)] = Resolver::ONCE.pair(&[&*advertised], &known)[..] {
            advertised.clone_from(known[index]);
        } else if let Some(own) = own.filter(|own| Resolver::ONCE.is_same(advertised, own)) {
            *advertised = own;
        }
        config
    }

    fn check_advertised(&self, listed: &[String]) -> Result<(), ConfigError> {
        let advertised = &self.initial_advertise_peer_urls;
        if let Some(missing) = listed.iter().find(|url| !advertised.contains(url)) {
            return Err(ConfigError::invalid_with_hint(
                format!(
                    "--initial-cluster has {}={missing} but missing from --initial-advertise-peer-urls={}",
                    self.name,
                    advertised.join(",")
                ),
                "they must list the same URLs for this member",
            ));
        }
        if let Some(missing) = advertised.iter().find(|url| !listed.contains(url)) {
            return Err(ConfigError::invalid_with_hint(
                format!(
                    "--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={}",
                    pairs(&self.initial_cluster)
                ),
                "they must list the same URLs for this member",
            ));
        }
        Ok(())
    }
}

/// The share of several raft groups in the cluster ID, so that members with different groups reject each other.
fn division_id(division: &Division) -> Option<u64> {
    (division.groups > 1).then(|| ids::member_id(&division.boundaries, &division.groups.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::members::parse_members;

    #[test]
    fn members_are_read_as_etcd_reads_them() {
        for (text, want, why) in [
            ("a=http://h:1", Some("a=http://h:1"), "one"),
            ("b=http://h:2,a=http://h:1", Some("a=http://h:1,b=http://h:2"), "sorted by name"),
            ("a=http://h:2,a=http://h:1", Some("a=http://h:1,a=http://h:2"), "two URLs of one member"),
            ("", Some(""), "none"),
            (",a=http://h:1,", Some("a=http://h:1"), "empty pairs are skipped"),
            ("a", None, "no URL"),
            ("a=", None, "an empty URL"),
            ("a=http://h/", None, "a malformed URL"),
        ] {
            assert_eq!(
                parse_members(text).ok().map(|members| pairs(&members)).as_deref(),
                want,
                "{text:?}: {why}"
            );
        }
    }
}
