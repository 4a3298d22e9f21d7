//! Parses and formats the `NAME=URL` member lists of `--initial-cluster` and of a discovery registry.

use sorted::{DynSort as _, VecMap};

use super::ValueError;
use super::url::Url;

/// A member of `--initial-cluster`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// Its name; unique in the cluster.
    pub(crate) name: String,
    /// Its peer URLs, sorted. Never empty.
    pub(crate) peer_urls: Vec<Url>,
}

/// Reads `NAME=URL` pairs; a name that occurs again has one more URL. Members are sorted by name.
pub(crate) fn parse_members(text: &str) -> Result<Vec<InitialMember>, ValueError> {
    let mut members: VecMap<String, Vec<Url>> = VecMap::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
        members.entry(name.to_owned()).or_default().push(url.parse()?);
    }
    Ok(members
        .into_iter()
        .map(|(name, mut peer_urls)| {
            peer_urls.dyn_sort();
            InitialMember { name, peer_urls }
        })
        .collect())
}

/// Formats `NAME=URL` for each peer URL of `members`, separated by commas.
pub(crate) fn pairs(members: &[InitialMember]) -> String {
    let pairs =
        members.iter().flat_map(|it| it.peer_urls.iter().map(move |url| format!("{}={url}", it.name)));
    pairs.collect::<Vec<_>>().join(",")
}
