//! Reads the tokens of tenants.

use mz_sink_admin::{Scope, Token};
use mz_sink_config::ConfigError;
use mz_sink_config::tenants::Listing;

use crate::env;

/// Adds the usable tokens to those of the operators, and returns the errors of the others.
///
/// No token may gain rights by having the value of another. The exception is a tenant's recovery
/// token that equals its own deploy token, which then has the rights of both.
pub(crate) fn add_tenant_tokens(tokens: &mut Vec<Token>, listing: &Listing) -> Vec<String> {
    let mut errors = Vec::new();
    let status = parse("status_token", listing.status_tokens(env), &mut errors);
    let deploy = parse("deploy_token", listing.deploy_tokens(env), &mut errors);
    let recovery = parse("recovery_token", listing.recovery_tokens(env), &mut errors);
    let mut ignore = |tenant: &str, setting: &str| {
        errors.push(format!(
            "tenants/{tenant}.toml: {setting}: is identical to another token, so it is ignored; \
             generate a new one"
        ));
    };
    tokens.extend(status.into_iter().map(|(_, token)| token));
    let read_only = tokens.len();
    for (tenant, token) in &deploy {
        if tokens.iter().any(|other| other.collides_with(token)) {
            ignore(tenant, "deploy_token");
        } else {
            tokens.push(token.clone().deploying());
        }
    }
    for (tenant, token) in &recovery {
        let mut others = deploy.iter().chain(&recovery).filter(|it| it.0 != *tenant);
        let is_shared = others.any(|(_, other)| other.collides_with(token));
        match tokens.iter().position(|other| other.collides_with(token)) {
            None if !is_shared => tokens.push(token.clone().recovering()),
            Some(own) if !is_shared && own >= read_only => {
                tokens[own] = token.clone().deploying().recovering();
            }
            _ => ignore(tenant, "recovery_token"),
        }
    }
    errors
}

fn parse<'a>(
    setting: &str,
    values: Vec<(&'a str, Result<String, ConfigError>)>,
    errors: &mut Vec<String>,
) -> Vec<(&'a str, Token)> {
    let tokens = values.into_iter().filter_map(|(tenant, value)| {
        let (who, scope) = (format!("tenant {tenant}"), Scope::Tenant(tenant.to_owned()));
        let token = value.map_err(|error| error.to_string()).and_then(|value| {
            Token::new(who, scope, &value)
                .map_err(|error| format!("tenants/{tenant}.toml: {setting}: {error}"))
        });
        Some((tenant, token.map_err(|error| errors.push(error)).ok()?))
    });
    tokens.collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use super::*;
    use crate::fixtures::{TENANT, one_tenant};

    #[test]
    fn a_recovery_token_may_equal_only_its_own_tenants_deploy_token() {
        // The settings of `acme` and `other` that share a value, and the counts of tokens and errors.
        for (acme, other, expected) in [
            ("recovery", "", (1, 0)),
            ("recovery deploy", "", (1, 0)),
            ("recovery status", "", (1, 1)),
            ("recovery deploy status", "", (1, 2)),
            ("recovery", "status", (1, 1)),
            ("recovery", "deploy", (1, 1)),
            ("recovery", "recovery", (0, 2)),
        ] {
            let directory = one_tenant();
            let path = |name: &str| directory.path().join("tenants").join(name);
            fs::write(path("token"), "0123456789abcdef").unwrap();
            for (file, kinds) in [("acme.toml", acme), ("other.toml", other)] {
                let kinds = kinds.split_whitespace();
                let settings = kinds.map(|kind| format!("{kind}_token.file = 'token'\n"));
                fs::write(path(file), settings.collect::<String>() + TENANT).unwrap();
            }
            let listing = crate::read_directory(directory.path(), None).unwrap();
            let mut tokens = Vec::new();
            let errors = add_tenant_tokens(&mut tokens, &listing);
            assert_eq!((tokens.len(), errors.len()), expected, "{acme}, {other}");
        }
    }
}
