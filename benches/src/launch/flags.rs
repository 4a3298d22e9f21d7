//! The flags that place a member in a cluster, which etcd and Keelson share, and their quoting for a shell.

use std::net::TcpListener;
use std::path::Path;

use crate::client::Failure;

/// A member's name, directory and addresses.
pub(crate) struct MemberFlags<'a> {
    pub(crate) name: &'a str,
    pub(crate) data_directory: &'a Path,
    pub(crate) client_url: String,
    pub(crate) listen_peer_url: String,
    /// Where peers connect: `listen_peer_url`, or a proxy in front of it.
    pub(crate) peer_url: String,
}

impl MemberFlags<'_> {
    pub(crate) fn to_vec(&self) -> Vec<String> {
        vec![
            format!("--name={}", self.name),
            path_flag("data-dir", self.data_directory),
            format!("--listen-client-urls={}", self.client_url),
            format!("--advertise-client-urls={}", self.client_url),
            format!("--listen-peer-urls={}", self.listen_peer_url),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
        ]
    }
}

/// `--initial-cluster`, from each member's name and peer URL.
pub(crate) fn initial_cluster(members: impl Iterator<Item = (String, String)>) -> String {
    let entries = Vec::from_iter(members.map(|(name, peer_url)| format!("{name}={peer_url}")));
    format!("--initial-cluster={}", entries.join(","))
}

pub(crate) fn path_flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

/// Fails if a loopback port is in use, since the load would go to the process that listens there.
pub(crate) fn check_ports_free(ports: impl IntoIterator<Item = u16>) -> Result<(), Failure> {
    for port in ports {
        TcpListener::bind(("127.0.0.1", port))
            .map_err(|error| Failure::Usage(format!("port {port}: {error}; choose others with --port")))?;
    }
    Ok(())
}

/// A command line that the shell splits into exactly these words.
pub(crate) fn shell_line(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ")
}

/// Quotes one word for the shell.
pub(crate) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn words_survive_the_shell() {
        let words = ["plain", "two words", "", "it's", "$HOME;`x`"].map(String::from);
        let script = format!(r"printf '%s\n' {}", shell_line(&words));
        let output = Command::new("sh").arg("-c").arg(script).output().unwrap();
        assert_eq!(Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines()), words);
    }

    #[test]
    fn a_port_in_use_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let text = check_ports_free([port]).unwrap_err().to_string();
        assert!(text.starts_with(&format!("port {port}: ")), "{text}");
    }
}
