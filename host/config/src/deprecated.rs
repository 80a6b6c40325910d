//! Upgrades settings of the first release. Tenant files came later, and are not upgraded.

use crate::file::File;

/// Rewrites deprecated settings to their current form, and returns a warning for each.
pub(crate) fn upgrade(file: &mut File) -> Vec<String> {
    let mut warnings = Vec::new();
    let ranges = std::mem::take(&mut file.grants.http_private);
    if !ranges.is_empty() {
        for grant in &mut file.grants.http {
            grant.private.extend_from_slice(&ranges);
        }
        warnings.push(
            "grants.http_private is deprecated; move its ranges to the entries that need them: \
             `http = [{ url = \"https://...\", private = [\"...\"] }]` in [grants]"
                .into(),
        );
    }
    if may_have_host_secrets(file) {
        return warnings;
    }
    let urls: Vec<_> = file
        .grants
        .http
        .iter()
        .map(|grant| grant.url.clone())
        .collect();
    file.secrets.retain(|name, secret| {
        if secret.binding().is_some() || secret.check().is_err() {
            return true;
        }
        warnings.push(format!(
            "secrets.{name} without hosts is deprecated: the sink may send it as a bearer token to \
             everything in grants.http; add hosts = [\"https://...\"]"
        ));
        secret.hosts = Some(urls.clone());
        // Without grants it could never be sent.
        !urls.is_empty()
    });
    warnings
}

/// Whether the file has a section that the first release lacked and that takes credentials. A secret
/// without `hosts` may then be a leftover password, which the sink must not be able to send.
fn may_have_host_secrets(file: &File) -> bool {
    !file.postgres.is_empty()
        || !file.signing.keys.is_empty()
        || !file.signing.identities.is_empty()
        || !file.registries.is_empty()
        || !file.capabilities.0.is_empty()
        || file.grants.proxy.is_some()
}
