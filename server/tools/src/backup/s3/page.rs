//! Reads what `object_store` leaves out of a page of an S3 listing: the storage classes, and whether it is the last.

use std::collections::BTreeMap;

use serde::Deserialize;

/// What an object's storage class says about reading it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Class {
    /// It can be read at once.
    Online,
    /// It can be read only after a retrieval, and only for some days.
    Archived,
    /// Only a read can tell: the class is not listed, is the server's own, or is `INTELLIGENT_TIERING`, which
    /// has tiers of both kinds.
    #[default]
    Unknown,
}

/// One page of a listing.
#[derive(Debug, Clone)]
pub(super) struct Page {
    /// By the last part of the key.
    classes: BTreeMap<String, Class>,
    /// Whether the listing goes on after this page.
    pub(super) is_truncated: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    contents: Vec<Object>,
    is_truncated: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Object {
    key: String,
    storage_class: String,
}

impl Page {
    /// `None` if the response is not well-formed.
    pub(super) fn parse(response: &str) -> Option<Page> {
        let object = |Object { key, storage_class }| {
            let class = match storage_class.as_str() {
                "STANDARD" | "STANDARD_IA" | "ONEZONE_IA" | "REDUCED_REDUNDANCY" | "GLACIER_IR" => {
                    Class::Online
                }
                "GLACIER" | "DEEP_ARCHIVE" => Class::Archived,
                _ => Class::Unknown,
            };
            (key.rsplit('/').next().unwrap_or_default().to_owned(), class)
        };
        let Response { contents, is_truncated } = quick_xml::de::from_str(response).ok()?;
        let is_truncated = !matches!(is_truncated.trim(), "" | "false" | "False" | "0");
        Some(Page { classes: contents.into_iter().map(object).collect(), is_truncated })
    }

    pub(super) fn class_of(&self, name: &str) -> Class {
        self.classes.get(name).copied().unwrap_or_default()
    }
}
