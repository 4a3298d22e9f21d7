//! DNS discovery: finds the initial members in the SRV records `_etcd-server-ssl._tcp.DOMAIN` (with TLS) and
//! `_etcd-server._tcp.DOMAIN` (without).
//!
//! SRV records have no member names, and member IDs do not depend on names. This member is recognized by its
//! advertised address. The other members get numbers as placeholder names until they publish their own.

use std::net::SocketAddr;

use domain::base::iana::{Class, Rcode, Rtype};
use domain::base::name::Name;
use domain::rdata::Srv;
use domain::resolv::StubResolver;
use domain::resolv::stub::conf::ResolvConf;
use sorted::{DynSort as _, VecSet};

use super::DiscoveryError;
use crate::net::dns;
use crate::values::members::InitialMember;
use crate::values::url::Url;

/// Discovery by DNS SRV records.
#[derive(Debug, Clone)]
pub struct Records {
    /// The domain of the records.
    pub(crate) domain: String,
    /// A suffix for the service name, which follows `etcd-server` or `etcd-server-ssl` after a dash; empty
    /// for none.
    pub(crate) service: String,
}

/// A member's address from an SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    scheme: &'static str,
    host: String,
    port: u16,
}

impl Records {
    pub(super) async fn members(&self, myself: &InitialMember) -> Result<Vec<InitialMember>, DiscoveryError> {
        self.members_by(dns::system_configuration(), myself).await
    }

    /// Looks up the members on the name servers in `servers`.
    async fn members_by(
        &self,
        servers: ResolvConf,
        myself: &InitialMember,
    ) -> Result<Vec<InitialMember>, DiscoveryError> {
        let resolver = StubResolver::from_conf(servers);
        let mut targets = Vec::new();
        let mut reasons = Vec::new();
        for (scheme, service) in [("https", "etcd-server-ssl"), ("http", "etcd-server")] {
            let suffix = if self.service.is_empty() { String::new() } else { format!("-{}", self.service) };
            let name = format!("_{service}{suffix}._tcp.{}", self.domain);
            for name in dns::candidates(&name, resolver.options()) {
                match targets_at(&resolver, scheme, &name).await {
                    Ok(found) => {
                        targets.extend(found);
                        break;
                    }
                    Err(reason) => reasons.push(format!("{name}: {reason}")),
                }
            }
        }
        if targets.is_empty() {
            return Err(DiscoveryError::Records(reasons.join("; ")));
        }
        let mine = addresses_of(&myself.peer_urls).await;
        let mut members: Vec<InitialMember> = Vec::new();
        let mut is_listed = false;
        for Target { scheme, host, port } in targets {
            let url = format!("{scheme}://{host}:{port}");
            let url: Url = url.parse().map_err(|_| DiscoveryError::MemberMalformed(url))?;
            tracing::info!(%url, "got bootstrap from DNS for etcd-server");
            let is_mine = addresses(&host, port).await.iter().any(|address| mine.contains(address));
            match members.iter_mut().find(|member| is_mine && member.name == myself.name) {
                Some(member) => member.peer_urls.push(url),
                None => {
                    let name = if is_mine { myself.name.clone() } else { members.len().to_string() };
                    members.push(InitialMember { name, peer_urls: vec![url] });
                }
            }
            is_listed |= is_mine;
        }
        for member in &mut members {
            member.peer_urls.dyn_sort();
        }
        if is_listed { Ok(members) } else { Err(DiscoveryError::NotListed(myself.name.clone())) }
    }
}

async fn targets_at(
    resolver: &StubResolver,
    scheme: &'static str,
    name: &str,
) -> Result<Vec<Target>, String> {
    let name: Name<Vec<u8>> = name.parse().map_err(|error| format!("{error}"))?;
    let answer = resolver.query((name, Rtype::SRV, Class::IN)).await.map_err(|error| error.to_string())?;
    let code = answer.header().rcode();
    if code != Rcode::NOERROR {
        return Err(format!("no such host ({code})"));
    }
    let records = answer.answer().map_err(|error| error.to_string())?.limit_to_in::<Srv<_>>();
    let targets: Result<Vec<Target>, _> = records
        .map(|record| {
            let data = record?.into_data();
            let host = data.target().to_string().trim_end_matches('.').to_owned();
            Ok::<_, domain::base::wire::ParseError>(Target { scheme, host, port: data.port() })
        })
        .collect();
    let targets = targets.map_err(|error| error.to_string())?;
    if targets.is_empty() { Err("no records".to_owned()) } else { Ok(targets) }
}

async fn addresses_of(urls: &[Url]) -> VecSet<SocketAddr> {
    let mut all = VecSet::new();
    for url in urls {
        if !url.scheme().is_unix() {
            all.extend(addresses(url.host(), url.port()).await);
        }
    }
    all
}

/// The addresses of a host; empty if it does not resolve.
async fn addresses(host: &str, port: u16) -> Vec<SocketAddr> {
    match dns::addresses(host, port).await {
        Ok(found) => found,
        Err(error) => {
            tracing::warn!(host, %error, "failed to resolve a member's address");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use domain::base::{Message, MessageBuilder, Ttl};
    use domain::resolv::stub::conf::{ServerConf, Transport};
    use tokio::net::UdpSocket;

    use super::*;

    /// A DNS server that has SRV records alone: name, port and target of each.
    async fn server(records: &'static [(&'static str, u16, &'static str)]) -> ResolvConf {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("it is bound");
        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            while let Ok((len, from)) = socket.recv_from(&mut buffer).await {
                let asked = Message::from_octets(&buffer[..len]).expect("a query");
                let question = asked.sole_question().expect("one question");
                let name = question.qname().to_string();
                let found: Vec<_> = records.iter().filter(|(known, _, _)| *known == name).collect();
                let code = if found.is_empty() { Rcode::NXDOMAIN } else { Rcode::NOERROR };
                let answer = MessageBuilder::new_vec().start_answer(&asked, code);
                let mut answer = answer.expect("there is room");
                for (_, port, target) in found {
                    let target: Name<Vec<u8>> = target.parse().expect("a name");
                    let data = Srv::new(0, 0, *port, target);
                    answer.push((question.qname(), Ttl::from_secs(1), data)).expect("there is room");
                }
                let _ = socket.send_to(&answer.finish(), from).await;
            }
        });
        let mut servers = ResolvConf::new();
        servers.servers.push(ServerConf::new(address, Transport::UdpTcp));
        servers.options.search.push("svc.test".parse().expect("a name"));
        servers.finalize();
        servers
    }

    #[tokio::test]
    async fn members_are_those_of_the_records() {
        let servers = server(&[
            ("_etcd-server._tcp.example.com", 12380, "localhost"),
            ("_etcd-server._tcp.example.com", 22380, "localhost"),
            ("_etcd-server-green._tcp.example.com.svc.test", 12380, "localhost"),
            ("_etcd-server-ssl-blue._tcp.example.com", 12380, "localhost"),
        ])
        .await;
        for (service, url, want, why) in [
            (
                "",
                "http://127.0.0.1:22380",
                Ok("0=http://localhost:12380,b=http://localhost:22380"),
                "its own record is told by its address",
            ),
            ("", "http://127.0.0.1:32380", Err("cannot find local etcd member"), "it is not among them"),
            ("blue", "https://127.0.0.1:12380", Ok("b=https://localhost:12380"), "with TLS, and a name"),
            ("green", "http://127.0.0.1:12380", Ok("b=http://localhost:12380"), "by the search list"),
            ("red", "http://127.0.0.1:12380", Err("no such host"), "no records of that name"),
        ] {
            let records = Records { domain: "example.com".to_owned(), service: service.to_owned() };
            let myself = InitialMember { name: "b".to_owned(), peer_urls: vec![url.parse().expect("a URL")] };
            let found = records.members_by(servers.clone(), &myself).await;
            let found = found.map_err(|error| error.to_string()).map(|members| {
                let pairs = members.iter().map(|member| format!("{}={}", member.name, member.peer_urls[0]));
                pairs.collect::<Vec<_>>().join(",")
            });
            match (&found, want) {
                (Ok(found), Ok(want)) => assert_eq!(found, want, "{why}"),
                (Err(found), Err(want)) => assert!(found.contains(want), "{why}: {found}"),
                _ => panic!("{why}: {found:?}"),
            }
        }
    }
}
