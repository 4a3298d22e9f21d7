//! Asks a former peer whether it was recovered from the same cluster as this member.
//!
//! The request is a hello that every release rejects, so it changes nothing at the peer.

use std::io;

use super::Links;
use super::frame::{Incoming, Outgoing};
use super::hello::{NO_MEMBER, descent_of};
use super::link::write;
use super::port::{CONNECT_TIMEOUT, HELLO};
use crate::types::{Boxed, boxed};

impl Links {
    /// The ID of the cluster at `urls`, if that is another cluster with a predecessor in common with this one.
    /// `None` also if it does not respond.
    pub fn rival_at(&self, urls: Vec<String>) -> Boxed<'_, Option<u64>> {
        boxed(async move {
            let inquiry = async {
                let (mut connection, mut hello) = (self.dialer.dial(urls).await?, Outgoing::default());
                hello.push(0, HELLO, &[self.us.hello(NO_MEMBER).into()]);
                write(&mut connection, &mut hello).await?;
                let response = Incoming::of_stranger(&mut connection).next().await?;
                io::Result::Ok(descent_of(&response.body))
            };
            let theirs = tokio::time::timeout(CONNECT_TIMEOUT + self.silence, inquiry).await.ok()?.ok()??;
            let is_related = !theirs.former_clusters.is_disjoint(&self.us.ancestry.former_clusters);
            (is_related && theirs.cluster_id != self.us.cluster_id).then_some(theirs.cluster_id)
        })
    }
}
