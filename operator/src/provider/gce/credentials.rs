//! Obtains access tokens for Compute Engine: from the key file in `GOOGLE_APPLICATION_CREDENTIALS`, or else
//! from the metadata server.
//!
//! The default credential chain of `gcp_auth` is not used: its metadata server address cannot be configured,
//! and it falls back to a user's login and to running `gcloud`.

use gcp_auth::{CustomServiceAccount, TokenProvider as _};
use http::StatusCode;
use serde::Deserialize;
use tokio::time::timeout;

use crate::error::with_sources;
use crate::provider::Environment;
use crate::provider::call::{self, Http};

const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const SCOPE: &str = "https://www.googleapis.com/auth/compute";

pub(super) enum Credentials {
    KeyFile(Box<CustomServiceAccount>),
    /// The service account of the pod (Workload Identity) or of its node. The server caches tokens.
    Metadata {
        origin: String,
    },
}

impl Credentials {
    pub(super) fn new(metadata: &str, environment: Environment<'_>) -> Result<Self, String> {
        let Some(file) = environment(KEY_FILE) else {
            return Ok(Self::Metadata { origin: call::origin(metadata)? });
        };
        let account = CustomServiceAccount::from_file(&file)
            .map_err(|error| format!("{KEY_FILE}: {file} is not a usable service account key: {error}"))?;
        Ok(Self::KeyFile(Box::new(account)))
    }

    pub(super) async fn token(&self, http: &Http) -> Result<String, String> {
        match self {
            Self::KeyFile(account) => match timeout(call::TIMEOUT, account.token(&[SCOPE])).await {
                Ok(Ok(token)) => Ok(token.as_str().to_owned()),
                Ok(Err(error)) => Err(format!("no access token for {KEY_FILE}: {}", with_sources(&error))),
                Err(_) => Err(format!("no access token for {KEY_FILE}: the request timed out")),
            },
            Self::Metadata { origin } => from_metadata(http, origin)
                .await
                .map_err(|reason| format!("no access token from the metadata server: {reason}")),
        }
    }
}

async fn from_metadata(http: &Http, origin: &str) -> Result<String, String> {
    #[derive(Deserialize)]
    struct Token {
        access_token: String,
    }
    let url = format!("{origin}/computeMetadata/v1/instance/service-accounts/default/token");
    let response = http.call(http::Request::get(url).header("metadata-flavor", "Google"), "").await?;
    if response.status() != StatusCode::OK {
        return Err(call::refusal(response.status(), response.body()));
    }
    let token: Token = serde_json::from_slice(response.body()).map_err(|error| error.to_string())?;
    Ok(token.access_token)
}
