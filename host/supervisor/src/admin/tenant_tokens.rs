//! Reads the tokens of tenants. No token may gain rights by having the value of another.
//!
//! | who has the same value | result |
//! | --- | --- |
//! | several tenants | it authenticates none of them |
//! | an operator and tenants | it stays the operator's |
//! | one tenant, as its status token and another | it is only the status token |
//! | one tenant, as its deploy and recovery tokens | it has the rights of both |

use std::collections::BTreeMap;
use std::path::PathBuf;

use mz_sink_admin::{Scope, Token};
use mz_sink_config::TokenSource;
use mz_sink_config::tenants::{Listing, TenantToken, TokenKind};

use crate::env;

/// What makes two tokens the same. `plan` may lack the secrets, and then compares their sources.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Value(String),
    Unreadable(Option<String>, Option<PathBuf>),
}

/// The operators and the settings of tenants that have one token.
#[derive(Default)]
struct Holders<'a> {
    operators: Vec<&'a str>,
    tenants: Vec<&'a TenantToken>,
}

impl Holders<'_> {
    /// The error if different parties hold the token.
    fn conflict(&self) -> Option<String> {
        let first = &self.tenants.first()?.tenant;
        let effect = if !self.operators.is_empty() {
            "it authenticates only the operator"
        } else if self.tenants.iter().any(|other| other.tenant != *first) {
            "it authenticates nobody"
        } else {
            return None;
        };
        let operators = self.operators.iter();
        let operators = operators.map(|who| format!("serve.toml: admin.tokens.{who}"));
        let all: Vec<_> = operators
            .chain(self.tenants.iter().copied().map(location))
            .collect();
        Some(format!(
            "{} have the same token, so {effect}; generate one for each with `openssl rand -hex 32`",
            all.join(" and ")
        ))
    }
}

fn location(token: &TenantToken) -> String {
    format!("tenants/{}.toml: {}", token.tenant, token.kind.setting())
}

fn holders(
    listing: &Listing,
    read: impl Fn(&TokenSource) -> Option<String>,
) -> BTreeMap<Identity, Holders<'_>> {
    let identity = |source: &TokenSource| {
        let unreadable = || Identity::Unreadable(source.env.clone(), source.file.clone());
        read(source).map_or_else(unreadable, Identity::Value)
    };
    let mut all = BTreeMap::<_, Holders>::new();
    for (who, source) in &listing.serve.admin.tokens {
        all.entry(identity(source)).or_default().operators.push(who);
    }
    for token in &listing.tokens {
        all.entry(identity(&token.source))
            .or_default()
            .tenants
            .push(token);
    }
    all
}

/// An error for each token that a tenant shares with another tenant or with an operator.
pub(crate) fn shared_tokens(
    listing: &Listing,
    read: impl Fn(&TokenSource) -> Option<String>,
) -> Vec<String> {
    let holders = holders(listing, read);
    let mut errors: Vec<_> = holders.values().filter_map(Holders::conflict).collect();
    // The order must not depend on the values.
    errors.sort();
    errors
}

/// Adds the usable tokens to those of the operators, and returns the errors of the others.
pub(crate) fn add_tenant_tokens(tokens: &mut Vec<Token>, listing: &Listing) -> Vec<String> {
    let operators = tokens.len();
    let mut errors = Vec::new();
    for (identity, holders) in holders(listing, |source| source.read(&env).ok()) {
        if let Some(conflict) = holders.conflict() {
            errors.push(conflict);
            continue;
        }
        // These tokens all belong to one tenant, and its status token comes first.
        let [first, others @ ..] = &holders.tenants[..] else {
            continue;
        };
        if !listing.is_valid_tenant(&first.tenant) {
            continue;
        }
        let token = match identity {
            Identity::Value(value) => {
                let scope = Scope::Tenant(first.tenant.clone());
                let token = Token::new(format!("tenant {}", first.tenant), scope, &value);
                token.map_err(|error| error.to_string())
            }
            Identity::Unreadable(..) => match first.source.read(&env) {
                Err(error) => Err(error.to_string()),
                // The token was written after the first read. The next listing will pick it up.
                Ok(_) => continue,
            },
        };
        let mut token = match token {
            Ok(token) => token,
            Err(error) => {
                errors.push(format!("{}: {error}", location(first)));
                continue;
            }
        };
        let ignore = |setting: &&TenantToken| {
            format!(
                "{}: is identical to another token, so it is ignored; generate a new one",
                location(setting)
            )
        };
        // The process keeps the operators' tokens when their files become unreadable.
        if tokens[..operators]
            .iter()
            .any(|other| other.collides_with(&token))
        {
            errors.extend(holders.tenants.iter().map(ignore));
            continue;
        }
        for setting in &holders.tenants {
            token = match setting.kind {
                TokenKind::Status => {
                    errors.extend(others.iter().map(ignore));
                    break;
                }
                TokenKind::Deploy => token.deploying(),
                TokenKind::Recovery => token.recovering(),
            };
        }
        tokens.push(token);
    }
    errors
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use super::*;
    use crate::fixtures::{TENANT, one_tenant};
    use crate::plan::config_errors;

    const KINDS: [&str; 3] = ["status", "deploy", "recovery"];

    /// A directory with these files, in which `token` and `copy` have the same value.
    fn listing(files: &[(&str, String)]) -> (Listing, tempfile::TempDir) {
        let directory = one_tenant();
        for name in ["tenants/token", "tenants/copy"] {
            fs::write(directory.path().join(name), "0123456789abcdef").unwrap();
        }
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        (
            crate::read_directory(directory.path(), None).unwrap(),
            directory,
        )
    }

    fn tenant(kinds: &str, source: &str) -> String {
        let settings = kinds
            .split(' ')
            .map(|kind| format!("{kind}_token.{source}\n"));
        settings.collect::<String>() + TENANT
    }

    /// The names of the tokens that work, and the errors.
    fn usable(listing: &Listing) -> (String, Vec<String>) {
        let mut tokens = crate::admin::tokens(&listing.serve.admin).unwrap();
        let errors = add_tenant_tokens(&mut tokens, listing);
        (format!("{tokens:?}"), errors)
    }

    #[test]
    fn a_token_that_two_tenants_share_authenticates_neither() {
        for (acme, other) in KINDS.into_iter().flat_map(|a| KINDS.map(|b| (a, b))) {
            let (listing, _directory) = listing(&[
                ("tenants/acme.toml", tenant(acme, "file = 'token'")),
                ("tenants/other.toml", tenant(other, "file = 'copy'")),
            ]);
            let (tokens, errors) = usable(&listing);
            assert_eq!(tokens, "[]");
            let both =
                format!("tenants/acme.toml: {acme}_token and tenants/other.toml: {other}_token");
            assert!(errors[0].starts_with(&both), "{errors:?}");
            assert_eq!(config_errors(&listing), errors);
        }
    }

    #[test]
    fn an_error_in_one_file_does_not_give_a_shared_token_to_the_other_tenant() {
        for error in ["unknown = 1", "half a li", "sinks = '${"] {
            let (listing, _directory) = listing(&[
                (
                    "tenants/acme.toml",
                    format!("{error}\n{}", tenant("deploy", "file = 'token'")),
                ),
                ("tenants/other.toml", tenant("deploy", "file = 'copy'")),
            ]);
            assert_eq!(usable(&listing).0, "[]", "{error}");
        }
    }

    #[test]
    fn an_operators_token_stays_the_operators() {
        for kind in KINDS {
            let (listing, _directory) = listing(&[
                (
                    "serve.toml",
                    "admin.tokens.ops.file = 'tenants/token'".into(),
                ),
                ("tenants/acme.toml", tenant(kind, "file = 'copy'")),
            ]);
            assert_eq!(usable(&listing).0, "[Token(ops)]");
            let both = "serve.toml: admin.tokens.ops and tenants/acme.toml";
            assert!(config_errors(&listing)[0].starts_with(both));
        }
    }

    #[test]
    fn plan_compares_the_sources_of_tokens_that_it_cannot_read() {
        for (acme, other, errors) in [
            ("env = 'UNSET_A'", "env = 'UNSET_A'", 1),
            ("env = 'UNSET_A'", "env = 'UNSET_B'", 0),
            ("file = 'absent'", "file = './absent'", 1),
            ("file = 'absent'", "file = 'token'", 0),
        ] {
            let (listing, _directory) = listing(&[
                ("tenants/acme.toml", tenant("deploy", acme)),
                ("tenants/other.toml", tenant("status", other)),
            ]);
            assert_eq!(config_errors(&listing).len(), errors, "{acme}, {other}");
        }
    }

    #[test]
    fn of_one_tenants_tokens_only_those_for_deploying_and_recovery_may_be_equal() {
        for (kinds, ignored) in [
            ("recovery", 0),
            ("recovery deploy", 0),
            ("recovery status", 1),
            ("recovery deploy status", 2),
        ] {
            let (listing, _directory) =
                listing(&[("tenants/acme.toml", tenant(kinds, "file = 'token'"))]);
            let (tokens, errors) = usable(&listing);
            assert_eq!(
                (&*tokens, errors.len()),
                ("[Token(tenant acme)]", ignored),
                "{kinds}"
            );
            assert!(config_errors(&listing).is_empty());
        }
    }
}
