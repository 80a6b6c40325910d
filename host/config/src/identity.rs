//! Signing rules whose credentials come from a cloud identity.
//!
//! Only the operator's files can hold these rules. Each names every file and endpoint that it uses, and
//! nothing is discovered from the environment.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;
use url::Url;

const GOOGLE_TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const GOOGLE_STS_URL: &str = "https://sts.googleapis.com/v1/token";
const GOOGLE_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// A signing rule with an `identity`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityRule {
    /// The hosts for which it signs, written like `grants.http`.
    pub hosts: Vec<String>,
    /// The source of its credentials, and how it uses them.
    pub cloud: Cloud,
}

/// The settings of one cloud provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cloud {
    /// Signature Version 4 with temporary credentials.
    Aws {
        /// The source of the credentials.
        identity: AwsIdentity,
        /// The region, such as `eu-west-1`.
        region: String,
        /// The service, such as `sqs`.
        service: String,
    },
    /// An OAuth access token.
    Google {
        /// The source of the token.
        identity: GoogleIdentity,
        /// The OAuth scopes that the token is requested for.
        scopes: Vec<String>,
    },
}

/// A source of temporary AWS credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwsIdentity {
    /// `AssumeRoleWithWebIdentity` at the STS in `url`.
    WebIdentity {
        /// The role to assume.
        role_arn: String,
        /// The file with the token that proves the identity.
        token_file: PathBuf,
        /// The STS endpoint.
        url: Url,
    },
    /// The credential endpoint of ECS or EKS Pod Identity.
    Container {
        /// The credential endpoint.
        url: Url,
        /// The file with the endpoint's authorization token.
        token_file: Option<PathBuf>,
    },
}

/// A source of Google access tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GoogleIdentity {
    /// A JSON key file in a secret. With `url`, a key that has another `token_uri` is refused.
    ServiceAccount {
        /// The name of the secret.
        secret: String,
        /// The token endpoint.
        url: Option<Url>,
    },
    /// The metadata server.
    WorkloadIdentity {
        /// The address of the metadata server.
        url: Url,
    },
    /// A token exchange at the STS in `url`.
    Federation {
        /// The provider of the workload identity pool.
        audience: String,
        /// The file with the token that proves the identity.
        token_file: PathBuf,
        /// The STS endpoint.
        url: Url,
    },
}

impl IdentityRule {
    /// The secret that holds its key, if it has one.
    pub fn secret(&self) -> Option<&String> {
        match &self.cloud {
            Cloud::Google {
                identity: GoogleIdentity::ServiceAccount { secret, .. },
                ..
            } => Some(secret),
            _ => None,
        }
    }

    /// Resolves the token file against `directory`.
    pub(crate) fn start_at(&mut self, directory: &Path) {
        let file = match &mut self.cloud {
            Cloud::Aws { identity, .. } => match identity {
                AwsIdentity::WebIdentity { token_file, .. } => Some(token_file),
                AwsIdentity::Container { token_file, .. } => token_file.as_mut(),
            },
            Cloud::Google { identity, .. } => match identity {
                GoogleIdentity::Federation { token_file, .. } => Some(token_file),
                _ => None,
            },
        };
        if let Some(file) = file {
            *file = directory.join(&*file);
        }
    }

    /// Keeps a key file from choosing the token endpoint. A tenant may have supplied the file, and
    /// could otherwise make the host post to any address.
    pub(crate) fn pin_token_url(&mut self) {
        if let Cloud::Google {
            identity: GoogleIdentity::ServiceAccount { url, .. },
            ..
        } = &mut self.cloud
            && url.is_none()
        {
            *url = Url::parse(GOOGLE_TOKEN_URL).ok();
        }
    }
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum IdentityType {
    WebIdentity,
    Container,
    ServiceAccount,
    WorkloadIdentity,
    WorkloadIdentityFederation,
}

/// A cloud identity from which the host obtains short-lived credentials. Which settings apply depends
/// on its type.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(crate) struct IdentitySection {
    #[serde(rename = "type")]
    kind: IdentityType,
    /// The credential endpoint.
    url: Option<String>,
    /// The AWS role to assume.
    role_arn: Option<String>,
    /// A file with the token that proves the identity. It is reread for every refresh.
    token_file: Option<PathBuf>,
    /// The secret that holds the JSON key of a Google service account.
    secret: Option<String>,
    /// The provider of a Google workload identity pool, as `//iam.googleapis.com/projects/...`.
    audience: Option<String>,
}

impl IdentitySection {
    /// The identity of a rule of type `aws-v4`.
    pub(crate) fn aws(mut self, region: String, service: String) -> Result<Cloud, String> {
        // The region becomes part of a host name.
        let is_label = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if region.is_empty() || !region.bytes().all(is_label) {
            return Err("region is not an AWS region; use one such as eu-west-1".into());
        }
        let identity = match self.kind {
            IdentityType::WebIdentity => AwsIdentity::WebIdentity {
                role_arn: required("role_arn", &mut self.role_arn)?,
                token_file: required("token_file", &mut self.token_file)?,
                url: endpoint(&self.url.take().unwrap_or_else(|| regional_sts(&region)))?,
            },
            IdentityType::Container => AwsIdentity::Container {
                url: endpoint(&required("url", &mut self.url)?)?,
                token_file: self.token_file.take(),
            },
            _ => {
                return Err(
                    "identity.type does not apply to an aws-v4 rule; use web-identity or container"
                        .into(),
                );
            }
        };
        self.refuse_unused()?;
        Ok(Cloud::Aws {
            identity,
            region,
            service,
        })
    }

    /// The identity of a rule of type `google`.
    pub(crate) fn google(mut self, scopes: Option<Vec<String>>) -> Result<Cloud, String> {
        let scopes = scopes.unwrap_or_else(|| vec![GOOGLE_SCOPE.into()]);
        // They are joined with spaces or commas, and put into a query as they are.
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b":/._-".contains(&byte);
        let is_scope = |scope: &String| !scope.is_empty() && scope.bytes().all(is_safe);
        if scopes.is_empty() || !scopes.iter().all(is_scope) {
            return Err(format!(
                "scopes is not a list of OAuth scopes; use one such as [{GOOGLE_SCOPE:?}]"
            ));
        }
        let identity = match self.kind {
            IdentityType::ServiceAccount => GoogleIdentity::ServiceAccount {
                secret: required("secret", &mut self.secret)?,
                url: self.url.take().as_deref().map(endpoint).transpose()?,
            },
            IdentityType::WorkloadIdentity => {
                let url = endpoint(&required("url", &mut self.url)?)?;
                if (url.scheme(), url.path()) != ("http", "/") {
                    return Err(
                        "identity.url is not a metadata server; use http:// and a host \
                                without a path"
                            .into(),
                    );
                }
                GoogleIdentity::WorkloadIdentity { url }
            }
            IdentityType::WorkloadIdentityFederation => GoogleIdentity::Federation {
                audience: required("audience", &mut self.audience)?,
                token_file: required("token_file", &mut self.token_file)?,
                url: endpoint(self.url.take().as_deref().unwrap_or(GOOGLE_STS_URL))?,
            },
            _ => {
                return Err(
                    "identity.type does not apply to a google rule; use service-account, \
                            workload-identity or workload-identity-federation"
                        .into(),
                );
            }
        };
        self.refuse_unused()?;
        Ok(Cloud::Google { identity, scopes })
    }

    fn refuse_unused(self) -> Result<(), String> {
        super::values::refuse_unused(&[
            ("identity.role_arn", self.role_arn.is_some()),
            ("identity.token_file", self.token_file.is_some()),
            ("identity.secret", self.secret.is_some()),
            ("identity.audience", self.audience.is_some()),
        ])
    }
}

fn required<T>(name: &str, value: &mut Option<T>) -> Result<T, String> {
    super::values::required(&format!("identity.{name}"), value)
}

fn regional_sts(region: &str) -> String {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    format!("https://sts.{region}.{domain}")
}

/// Parses `identity.url`. The error omits it, because it may hold a password.
fn endpoint(text: &str) -> Result<Url, String> {
    let url = super::parse_url(text).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && (url.password(), url.query(), url.fragment()) == (None, None, None)
    });
    url.ok_or_else(|| {
        "identity.url is invalid; use an http or https URL without a user, query or fragment".into()
    })
}
