//! Resolves names through the system's resolver, and queries DNS directly for lookups that the resolver does
//! not support.
//!
//! INVARIANT: no lookup delays the exit of the process. A tokio runtime waits for its blocking tasks at
//! shutdown, so lookups run on their own threads instead.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use domain::resolv::StubResolver;
use domain::resolv::stub::conf::{ResolvConf, ResolvOptions};
use tokio::sync::{Semaphore, oneshot};

use crate::runtime::thread;

/// Limits the number of concurrent DNS lookups. Further lookups wait.
static LOOKUPS: Semaphore = Semaphore::const_new(512);

/// Resolves `host`, which is a host name or an IP address literal.
pub(crate) async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let host = host.to_owned();
    detached(move || Ok((host, port).to_socket_addrs()?.collect())).await
}

/// Whether any name of `address` satisfies `is_wanted`. The system's reverse lookup returns only one, but a
/// pod has a name for each of its Services, and a host has aliases. As in Go, DNS is queried only for an
/// address that the hosts file lacks.
pub(crate) async fn has_name(address: IpAddr, is_wanted: impl Fn(&str) -> bool) -> bool {
    let is_wanted = |name: &str| is_wanted(name.trim_end_matches('.'));
    let first = detached(move || Ok(dns_lookup::lookup_addr(&address)?)).await;
    // If there is no name, the lookup returns the address itself.
    let Some(first) = first.ok().filter(|name| name.parse::<IpAddr>().is_err()) else { return false };
    is_wanted(&first)
        || names(address, &system_file("/etc/hosts"), system_configuration())
            .await
            .iter()
            .any(|name| is_wanted(name))
}

/// The name servers and options of `/etc/resolv.conf`, read at each call.
pub(crate) fn system_configuration() -> ResolvConf {
    configuration(&system_file("/etc/resolv.conf"))
}

/// The names to query for `name`, in the order that `search` and `ndots` give.
pub(crate) fn candidates(name: &str, options: &ResolvOptions) -> Vec<String> {
    let suffixes =
        options.search.as_slice().iter().filter(|suffix| !suffix.is_root() && !name.ends_with('.'));
    let mut names: Vec<String> = suffixes.map(|suffix| format!("{name}.{suffix}")).collect();
    let position = if name.matches('.').count() >= options.ndots { 0 } else { names.len() };
    names.insert(position, name.to_owned());
    names
}

async fn names(address: IpAddr, hosts: &str, servers: ResolvConf) -> Vec<String> {
    let entries = hosts.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        (words.next()?.parse::<IpAddr>().ok()?.to_canonical() == address).then_some(words)
    });
    let listed: Vec<String> = entries.flatten().map(str::to_owned).collect();
    if !listed.is_empty() {
        return listed;
    }
    let resolver = StubResolver::from_conf(servers);
    match resolver.lookup_addr(address).await {
        Ok(found) => found.iter().map(|name| name.to_string()).collect(),
        Err(error) => {
            tracing::debug!(%address, %error, "reverse lookup failed");
            Vec::new()
        }
    }
}

fn configuration(text: &str) -> ResolvConf {
    let mut configuration = ResolvConf::new();
    // The parser stops at the first line that it does not know; libc and Go skip it.
    for line in text.lines() {
        if configuration.parse(&mut line.as_bytes()).is_err() {
            tracing::debug!(line, "ignoring a line of resolv.conf");
        }
    }
    configuration.finalize();
    configuration
}

/// Reads a resolver configuration file. As in libc, an unreadable file counts as empty.
#[allow(clippy::disallowed_methods, reason = "a simulation resolves no names")]
fn system_file(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

async fn detached<T: Send + 'static>(
    lookup: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let permit = LOOKUPS.acquire().await.expect("it is never closed");
    let (send, result) = oneshot::channel();
    let run = move || {
        let _ = send.send(lookup());
        drop(permit);
    };
    thread::start("keelson-resolve", run).map_err(io::Error::other)?;
    result.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use domain::base::iana::Rcode;
    use domain::base::{Message, MessageBuilder, Name, Ttl};
    use domain::rdata::Ptr;
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_search_list_applies_despite_unknown_lines() {
        let found = configuration(
            "lookup file bind\r\nnameserver 127.0.0.2 # ours\nsearch a.test test\noptions ndots:2",
        );
        assert_eq!(found.servers[0].addr.to_string(), "127.0.0.2:53");
        for (name, want, why) in [
            ("x.y", "x.y.a.test x.y.test x.y", "fewer dots than ndots"),
            ("x.y.z", "x.y.z x.y.z.a.test x.y.z.test", "enough dots"),
            ("x.", "x.", "absolute"),
        ] {
            assert_eq!(candidates(name, &found.options).join(" "), want, "{why}");
        }
    }

    #[tokio::test]
    async fn an_address_has_all_its_names() {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut servers = configuration("");
        servers.servers[0].addr = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            while let Ok((len, from)) = socket.recv_from(&mut buffer).await {
                let query = Message::from_octets(&buffer[..len]).unwrap();
                let mut response = MessageBuilder::new_vec().start_answer(&query, Rcode::NOERROR).unwrap();
                for name in ["client.test", "peer.test"] {
                    let data = Ptr::new(name.parse::<Name<Vec<u8>>>().unwrap());
                    response.push((query.sole_question().unwrap().qname(), Ttl::from_secs(1), data)).unwrap();
                }
                socket.send_to(&response.finish(), from).await.unwrap();
            }
        });
        let hosts = "127.0.0.2 a a.test # old\n\n# 127.0.0.3 c\njunk\n127.0.0.2\tb\r\n";
        assert_eq!(names([127, 0, 0, 2].into(), hosts, servers.clone()).await, ["a", "a.test", "b"]);
        assert_eq!(names([127, 0, 0, 3].into(), hosts, servers).await, ["client.test", "peer.test"]);
    }

    #[test]
    fn a_runtime_ends_while_a_lookup_hangs() {
        let (release, released) = std::sync::mpsc::channel();
        let hanging = detached(move || {
            released.recv_timeout(std::time::Duration::from_secs(60)).map_err(io::Error::other)
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        assert!(runtime.block_on(async { hanging.now_or_never() }).is_none());
        drop(runtime);
        release.send(()).expect("the lookup still runs");
    }
}
