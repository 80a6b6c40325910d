//! Obtains credentials from the endpoint of an identity. reqsign implements the protocols.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use http::StatusCode;
use mz_sink_config::{AwsIdentity, Cloud, GoogleIdentity, password_from_file};
use mz_sink_message::Message;
use reqsign_aws_core::{AssumeRoleWithWebIdentityCredentialProvider, ECSCredentialProvider};
use reqsign_core::{Context, ProvideCredential};
use reqsign_google::{
    ExternalAccountConfig, ExternalAccountCredentialProvider, ServiceAccount,
    ServiceAccountTokenCredentialProvider, VmMetadataCredentialProvider,
};
use url::{Position, Url};

use super::cache::{Issued, expired};
use super::key::{self, Rs256};
use super::transport::Transport;
use crate::proxy::EgressProxy;
use crate::signing::{AwsSettings, AwsV4, Bearer, Scheme, SettingError, shared};

const JWT_TOKEN_TYPE: &str = "urn:ietf:params:oauth:token-type:jwt";

/// A signer with made-up credentials, which has the same headers as the real one.
pub(super) fn placeholder(cloud: &Cloud) -> Result<Arc<dyn Scheme>, SettingError> {
    const TOKEN: &str = "emulated-cloud-token";
    Ok(match cloud {
        Cloud::Aws {
            region, service, ..
        } => Arc::new(AwsV4::new(AwsSettings {
            access_key: "EMULATED".into(),
            secret: TOKEN.into(),
            session_token: Some(TOKEN.into()),
            region: region.clone(),
            service: service.clone(),
        })?),
        Cloud::Google { .. } => Arc::new(Bearer::new(TOKEN.into())?),
    })
}

/// The endpoint, if it identifies its callers by their network position. A proxy would reach its own.
pub(super) fn local_endpoint(cloud: &Cloud) -> Option<&Url> {
    match cloud {
        Cloud::Aws {
            identity: AwsIdentity::Container { url, .. },
            ..
        }
        | Cloud::Google {
            identity: GoogleIdentity::WorkloadIdentity { url },
            ..
        } => Some(url),
        _ => None,
    }
}

/// The sink id, which starts with the tenant's name, within the 2 to 64 characters that STS allows.
pub(super) fn session_name(sink_id: &str) -> String {
    format!("{sink_id:_<2.64}")
}

/// The source of one rule's credentials. Has no `Debug`, because it may hold a key.
pub(super) struct Provider {
    cloud: Cloud,
    session_name: String,
    /// The parsed key file, with its token endpoint.
    key: Option<(ServiceAccount, Url)>,
    pub(super) proxy: Option<EgressProxy>,
}

impl Provider {
    pub(super) fn new(
        cloud: &Cloud,
        sink_id: &str,
        key: Option<&str>,
        proxy: Option<&EgressProxy>,
    ) -> Result<Self, SettingError> {
        let key = match cloud {
            Cloud::Google {
                identity: GoogleIdentity::ServiceAccount { url, .. },
                ..
            } => {
                let key = key::parse(key.unwrap_or_default(), url.as_ref());
                Some(key.map_err(|reason| ("identity.secret", reason))?)
            }
            _ => None,
        };
        Ok(Self {
            cloud: cloud.clone(),
            session_name: session_name(sink_id),
            key,
            proxy: if local_endpoint(cloud).is_none() {
                proxy.cloned()
            } else {
                None
            },
        })
    }

    /// Makes one request to the endpoint.
    pub(super) async fn fetch(&self) -> Result<Issued, Message> {
        let (scheme, expiry) = match &self.cloud {
            Cloud::Aws {
                identity,
                region,
                service,
            } => {
                let credential = self.aws(identity).await?;
                let scheme = AwsV4::new(AwsSettings {
                    access_key: credential.access_key_id,
                    secret: credential.secret_access_key,
                    session_token: credential.session_token,
                    region: region.clone(),
                    service: service.clone(),
                });
                (scheme.ok().map(shared), credential.expires_in)
            }
            Cloud::Google { identity, scopes } => {
                let token = self.google(identity, scopes).await?.token;
                let token = token.unwrap_or_default();
                let scheme = Bearer::new(token.access_token);
                (scheme.ok().map(shared), token.expires_at)
            }
        };
        let (scheme, expiry) = scheme.zip(expiry).ok_or(
            Message::new("the endpoint issued malformed credentials")
                .advise("check the identity's URL"),
        )?;
        let lifetime = expiry.as_system_time().duration_since(SystemTime::now());
        let lifetime = lifetime.map_err(|_| expired())?;
        Ok(Issued { scheme, lifetime })
    }

    async fn aws(&self, identity: &AwsIdentity) -> Result<reqsign_aws_core::Credential, Message> {
        match identity {
            AwsIdentity::WebIdentity {
                role_arn,
                token_file,
                url,
            } => {
                let provider = AssumeRoleWithWebIdentityCredentialProvider::new()
                    .with_role_arn(role_arn)
                    .with_role_session_name(self.session_name.clone())
                    .with_subject_token(read_token(token_file).await?)
                    .with_sts_endpoint(url.as_str());
                let advice = "check identity.role_arn, that role's trust policy, and the token in \
                              identity.token_file";
                self.call(provider, url, advice).await
            }
            AwsIdentity::Container { url, token_file } => {
                let mut provider = ECSCredentialProvider::new().with_endpoint(url.as_str());
                if let Some(file) = token_file {
                    provider = provider.with_auth_token(read_token(file).await?);
                }
                let advice = "check identity.url and identity.token_file, and that the task or pod has a role";
                self.call(provider, url, advice).await
            }
        }
    }

    async fn google(
        &self,
        identity: &GoogleIdentity,
        scopes: &[String],
    ) -> Result<reqsign_google::Credential, Message> {
        match identity {
            GoogleIdentity::ServiceAccount { .. } => {
                let (account, url) = self.key.as_ref().ok_or("the key was not loaded")?;
                let provider = ServiceAccountTokenCredentialProvider::new(account.clone())
                    .with_scope(scopes.join(" "))
                    .with_token_uri(url.as_str())
                    .map_err(|_| {
                        Message::new("the key has an invalid token_uri")
                            .advise("use a new key from Google")
                    })?;
                let advice = "check that the key and its service account are enabled, the rule's \
                              scopes, and the system clock";
                self.call(provider, url, advice).await
            }
            GoogleIdentity::WorkloadIdentity { url } => {
                let provider = VmMetadataCredentialProvider::new()
                    .with_scope(scopes.join(","))
                    .with_endpoint(&url[Position::BeforeHost..Position::AfterPort]);
                let advice = "check identity.url, and that the workload has a service account";
                self.call(provider, url, advice).await
            }
            GoogleIdentity::Federation {
                audience,
                token_file,
                url,
            } => {
                let config = ExternalAccountConfig::new(audience, JWT_TOKEN_TYPE, url.as_str());
                let token = read_token(token_file).await?;
                let provider = ExternalAccountCredentialProvider::from_subject_token(config, token)
                    .with_scope(scopes.join(" "));
                let advice = "check identity.audience, and that this provider accepts the token \
                              in identity.token_file";
                self.call(provider, url, advice).await
            }
        }
    }

    /// Runs a provider of the library. Its error messages may quote the response, which may echo a
    /// token, so only the status and the error code are reported.
    async fn call<P: ProvideCredential>(
        &self,
        provider: P,
        url: &Url,
        advice: &str,
    ) -> Result<P::Credential, Message> {
        let transport = Transport::new(url, self.proxy.clone());
        // A new context has no environment, files or commands.
        let context = Context::new().with_http_send(transport.clone());
        let context = context.with_crypto(Rs256);
        let code = match provider.provide_credential(&context).await {
            Ok(Some(credential)) => return Ok(credential),
            Ok(None) => None,
            Err(error) => error_code(&error),
        };
        let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
        // The path of a container endpoint is confidential.
        let server = url.origin().ascii_serialization();
        Err(match transport.outcome() {
            None => {
                Message::new(format!("no valid request to {server} can be made")).advise(advice)
            }
            Some(Err(error)) => error
                .clone()
                .after(format!("the request to {server} failed: ")),
            Some(Ok(StatusCode::OK)) => {
                Message::new(format!("{server} responded without usable credentials"))
                    .advise("check the identity's URL")
            }
            Some(Ok(status)) if status.is_server_error() || status.as_u16() == 429 => {
                Message::new(format!("{server} responded with {status}{code}"))
                    .advise(format!("if this persists, {advice}"))
            }
            Some(Ok(status)) => {
                Message::new(format!("{server} responded with {status}{code}")).advise(advice)
            }
        })
    }
}

/// The code of an STS or OAuth error, such as `AccessDenied`.
fn error_code(error: &reqsign_core::Error) -> Option<String> {
    let mut entries = error
        .context()
        .iter()
        .filter_map(|part| part.split_once(": "));
    let (_, code) = entries.find(|(name, _)| matches!(*name, "error_code" | "oauth_error"))?;
    let is_word = code.len() <= 40 && code.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_');
    is_word.then(|| code.into())
}

async fn read_token(path: &Path) -> Result<String, Message> {
    let path = path.to_owned();
    let read = tokio::task::spawn_blocking(move || password_from_file(&path)).await;
    let token = read.map_err(Message::new).flatten();
    let token = token.map_err(|error| format!("identity.token_file: {error}"))?;
    Ok(token.trim().into())
}
