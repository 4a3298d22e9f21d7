//! AWS credentials, loaded by `reqsign`: from keys, a web identity (IRSA), a container agent (EKS Pod
//! Identity), or the instance profile. The first source that the environment configures is the only one used.
//!
//! `reqsign`'s default chain is not used: it hides the error of one source and tries the next, so a pod with
//! a broken role would act with the role of its node. The library sees only the variables listed here, and
//! cannot run commands.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, Uri};
use reqsign::aws::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider, EnvCredentialProvider,
    IMDSv2CredentialProvider, RequestSigner,
};
use reqsign::{Context, FileRead, HttpSend, ProvideCredentialDyn, Signer, StaticEnv};

use crate::provider::Environment;
use crate::provider::call::Http;

const VARIABLES: [&str; 12] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_ROLE_ARN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE",
    "AWS_EC2_METADATA_DISABLED",
];

/// The selected provider of AWS credentials.
pub(super) struct Credentials {
    /// The source of the credentials, for error messages.
    pub(super) source: &'static str,
    provider: Arc<dyn ProvideCredentialDyn<Credential = Credential>>,
    context: Context,
}

impl Credentials {
    /// Selects the source of credentials from the environment. `sts` overrides the regional STS endpoint.
    pub(super) fn new(
        environment: Environment<'_>,
        http: &Http,
        region: &str,
        sts: Option<&Uri>,
    ) -> Result<Self, String> {
        let envs =
            VARIABLES.iter().filter_map(|name| Some(((*name).to_owned(), environment(name)?))).collect();
        let context = Context::new().with_env(StaticEnv { home_dir: None, envs }).with_file_read(Files);
        let has = |name: &str| context.env_var(name).is_some();
        let has_pair = |one: &str, other: &str| match (has(one), has(other)) {
            (true, false) | (false, true) => Err(format!("{one} and {other} must be set together")),
            (both, _) => Ok(both),
        };
        let mut transport = Transport { http: http.clone(), instead: None };
        let (source, provider): (_, Arc<dyn ProvideCredentialDyn<Credential = Credential>>) =
            if has_pair("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")? {
                ("AWS_ACCESS_KEY_ID", Arc::new(EnvCredentialProvider::new()))
            } else if has("AWS_WEB_IDENTITY_TOKEN_FILE")
                && has_pair("AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE")?
            {
                transport.instead = sts.cloned();
                let role = AssumeRoleWithWebIdentityCredentialProvider::new()
                    .with_region(region.to_owned())
                    .with_regional_sts_endpoint()
                    .with_role_session_name("keelson-operator".to_owned());
                ("the web identity", Arc::new(role))
            } else if has("AWS_CONTAINER_CREDENTIALS_FULL_URI")
                || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            {
                ("the container agent", Arc::new(ECSCredentialProvider::new()))
            } else if has("AWS_ROLE_ARN") {
                return Err("AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE must be set together".to_owned());
            } else if context
                .env_var("AWS_EC2_METADATA_DISABLED")
                .is_some_and(|it| it.eq_ignore_ascii_case("true"))
            {
                return Err("no credentials: the pod has no role, AWS_ACCESS_KEY_ID is not set, and \
                            AWS_EC2_METADATA_DISABLED rules out the instance profile"
                    .to_owned());
            } else {
                ("the instance profile", Arc::new(IMDSv2CredentialProvider::new()))
            };
        Ok(Self { source, provider, context: context.with_http_send(transport) })
    }

    /// Signs requests to one service, and caches credentials until shortly before they expire.
    pub(super) fn signer(&self, service: &str, region: &str) -> Signer<Credential> {
        Signer::new(self.context.clone(), Arc::clone(&self.provider), RequestSigner::new(service, region))
    }
}

#[derive(Debug)]
struct Transport {
    http: Http,
    /// If set, overrides the URL that the library has chosen for each request.
    instead: Option<Uri>,
}

impl HttpSend for Transport {
    async fn http_send(&self, mut request: Request<Bytes>) -> reqsign::Result<Response<Bytes>> {
        if let Some(url) = &self.instead {
            *request.uri_mut() = url.clone();
        }
        self.http.send(request).await.map_err(reqsign::Error::unexpected)
    }
}

#[derive(Debug)]
struct Files;

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> reqsign::Result<Vec<u8>> {
        tokio::fs::read(path)
            .await
            .map_err(|error| reqsign::Error::config_invalid(format!("{path}: {error}")))
    }
}
