//! For each built-in sink, the settings and the narrowest grant for a target.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use toml::Value;
use url::Url;

use crate::target::{Preset, Target, TargetError, decode, take_password};

pub(crate) const HTTP: &[&str] = &["https", "http"];
pub(crate) const POSTGRES: &[&str] = &["postgres", "postgresql"];
pub(crate) const REDIS: &[&str] = &["redis", "rediss", "valkey", "valkeys"];

pub(crate) fn postgres(target: &Target) -> Result<Preset, TargetError> {
    let mut preset = postgres_connection(target)?;
    preset.tables += "\n[sink]\nschema = \"public\"\n";
    Ok(preset)
}

pub(crate) fn postgres_connection(target: &Target) -> Result<Preset, TargetError> {
    const PASSWORD: &str = "PGPASSWORD";
    // A valid URL may have a later `@`, as in `?user=me@example.com`.
    if Url::parse(target.address).is_err() && has_unencoded_password(target) {
        return Err(TargetError::Unsupported(
            "an unencoded /, ? or # in its password (write them as %2F, %3F and %23, or put the password \
             in PGPASSWORD instead)",
        ));
    }
    let mut url = target.url(POSTGRES)?;
    let password = take_password(&mut url);
    let mut tables = format!("[postgres.main]\nurl = {}\n", Value::from(url.as_str()));
    if password.is_some() || (target.is_set)(PASSWORD) {
        tables += &format!(
            "password_secret = \"postgres\"\n\n[secrets.postgres]\nenv = \"{PASSWORD}\"\n"
        );
    }
    let user = url.query_pairs().find(|(name, _)| name == "user");
    let role = user.map_or_else(|| decode(url.username()), |(_, role)| role.into_owned());
    if role.is_empty() {
        return Err(TargetError::Unsupported("an empty user name"));
    }
    Ok(Preset {
        tables,
        grant: url.into(),
        privileges: format!(
            "-- in PostgreSQL\nGRANT USAGE, CREATE ON SCHEMA public TO \"{}\";\n",
            role.replace('"', "\"\"")
        ),
        credential: password.map(|password| (PASSWORD, password)),
        ..Preset::default()
    })
}

pub(crate) fn turbopuffer(target: &Target) -> Result<Preset, TargetError> {
    let Target {
        address,
        collection,
        ..
    } = *target;
    let in_region = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let grant = if address.contains('-') && address.chars().all(in_region) {
        format!("https://{address}.turbopuffer.com")
    } else {
        base_url(&target.url(HTTP)?)?
    };
    let url = Value::from(grant.as_str());
    Ok(Preset {
        tables: format!(
            "[grants]\nhttp = [{url}]\n\n\
             [secrets.turbopuffer_api_key]\nenv = \"TURBOPUFFER_API_KEY\"\nhosts = [{url}]\n\n\
             [sink]\nbase_url = {url}\nnamespace = {}\n",
            Value::from(collection)
        ),
        grant,
        privileges: format!(
            "-- in turbopuffer: TURBOPUFFER_API_KEY must be able to read and write {collection}-*\n"
        ),
        ..Preset::default()
    })
}

pub(crate) fn opensearch(target: &Target) -> Result<Preset, TargetError> {
    const LOGIN: &str = "OPENSEARCH_LOGIN";
    let mut url = target.url(HTTP)?;
    let login = take_password(&mut url).map(|password| {
        let user = decode(url.username());
        // An HTTP URL always has a host, so this cannot fail.
        let _ = url.set_username("");
        STANDARD.encode(format!("{user}:{password}"))
    });
    let grant = base_url(&url)?;
    let url = Value::from(grant.as_str());
    let index = target.collection;
    let mut tables = format!(
        "[grants]\nhttp = [{url}]\n\n[sink]\nurl = {url}\nindex = {}\n",
        Value::from(index)
    );
    if login.is_some() || (target.is_set)(LOGIN) {
        tables += "headers = { authorization = \"Basic {{secret:opensearch}}\" }\n";
        tables += &format!(
            "\n[secrets.opensearch]\nenv = \"{LOGIN}\"  # USER:PASSWORD in base64\n\
             template = \"Basic {{}}\"\nhosts = [{url}]\n"
        );
    }
    Ok(Preset {
        tables,
        grant,
        privileges: format!(
            "-- in OpenSearch: cluster_composite_ops, and create_index, manage, read and write on {index}*\n"
        ),
        credential: login.map(|login| (LOGIN, login)),
        ..Preset::default()
    })
}

/// The URL up to its query or its first template. Only that part is the same in every request.
pub(crate) fn fixed_prefix(target: &Target) -> Result<String, TargetError> {
    let without_query = target.address.split('?').next().unwrap_or_default();
    let address = match without_query.split_once('{') {
        Some((fixed, _)) => fixed.trim_end_matches(|c| c != '/'),
        None => without_query,
    };
    base_url(&Target { address, ..*target }.url(HTTP)?)
}

pub(crate) fn webhook(target: &Target) -> Result<Preset, TargetError> {
    let grant = fixed_prefix(target)?;
    Ok(Preset {
        tables: format!(
            "[grants]\nhttp = [{{ url = {}, methods = [\"POST\"] }}]\n\n[sink]\nurl = {}\n",
            Value::from(grant.as_str()),
            Value::from(target.address)
        ),
        grant: format!("POST {grant}"),
        receiver: Some(target.address.into()),
        sends_events: true,
        ..Preset::default()
    })
}

pub(crate) fn redis(target: &Target) -> Result<Preset, TargetError> {
    let mut preset = redis_connection(target)?;
    preset.tables += "\n[sink]\n";
    Ok(preset)
}

pub(crate) fn redis_connection(target: &Target) -> Result<Preset, TargetError> {
    // The variable that redis-cli reads.
    const PASSWORD: &str = "REDISCLI_AUTH";
    if has_unencoded_password(target) {
        return Err(TargetError::Unsupported(
            "an unencoded /, ? or # in its password (write them as %2F, %3F and %23, or put the password \
             in REDISCLI_AUTH instead)",
        ));
    }
    let mut url = target.url(REDIS)?;
    let password = take_password(&mut url);
    let mut tables = format!(
        "[capabilities.redis.main]\nurl = {}\n",
        Value::from(url.as_str())
    );
    if password.is_some() || (target.is_set)(PASSWORD) {
        tables +=
            &format!("password_secret = \"redis\"\n\n[secrets.redis]\nenv = \"{PASSWORD}\"\n");
    }
    Ok(Preset {
        tables,
        grant: url.into(),
        privileges: "-- in Redis: the ACL that `mz-wasm-sink check` prints\n".into(),
        credential: password.map(|password| (PASSWORD, password)),
        ..Preset::default()
    })
}

/// `/`, `?` and `#` end the host part, so the rest of such a password would be read as a path or query.
fn has_unencoded_password(target: &Target) -> bool {
    let login_and_rest = target.address.split_once("://").unwrap_or_default().1;
    let rest = login_and_rest
        .split_once(['/', '?', '#'])
        .unwrap_or_default()
        .1;
    rest.split("password=")
        .next()
        .is_some_and(|rest| rest.contains('@'))
}

pub(crate) fn redis_streams(target: &Target) -> Result<Preset, TargetError> {
    Ok(Preset {
        sends_events: true,
        ..redis(target)?
    })
}

/// The URL in the form of a grant.
pub(crate) fn base_url(url: &Url) -> Result<String, TargetError> {
    if !url.username().is_empty() || url.password().is_some() {
        return Err(TargetError::Unsupported(
            "this login (credentials belong in --secret)",
        ));
    }
    if url.query().is_some() {
        return Err(TargetError::Unsupported("a query"));
    }
    Ok(url.as_str().trim_end_matches('/').into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Builtin;

    fn preset(sink: &str, address: &str) -> Result<Preset, TargetError> {
        Builtin::named(sink)
            .unwrap()
            .preset(address, "orders", &|_| false)
    }

    #[test]
    fn the_grant_is_no_wider_than_the_target() {
        for (sink, address, grant) in [
            (
                "turbopuffer",
                "gcp-us-east4",
                "https://gcp-us-east4.turbopuffer.com",
            ),
            ("opensearch", "https://u:p@h:9200/a/", "https://h:9200/a"),
            (
                "webhook",
                "https://h/a/b?c={{ row.id }}",
                "POST https://h/a/b",
            ),
            ("webhook", "https://h/a/b{{ row.id }}/c", "POST https://h/a"),
        ] {
            assert_eq!(preset(sink, address).unwrap().grant, grant);
        }
    }

    #[test]
    fn a_password_moves_from_the_url_to_a_variable() {
        for address in [
            "postgres://u:hunter%402@h/db?sslmode=require",
            "postgres://u@h/db?password=hunter%402&sslmode=require",
        ] {
            let preset = preset("postgres", address).unwrap();
            assert_eq!(preset.grant, "postgres://u@h/db?sslmode=require");
            assert_eq!(preset.credential, Some(("PGPASSWORD", "hunter@2".into())));
            assert!(!preset.tables.contains("hunter"));
        }
    }

    #[test]
    fn an_unencoded_password_gets_advice_about_encoding() {
        for password in [
            "a/hunter",
            "12/hunter",
            "a?hunter",
            "12#hunter",
            "a@b/hunter",
        ] {
            let address = format!("redis://u:{password}@h:6379/0");
            let error = preset("redis", &address).err().expect(password).to_string();
            assert!(
                error.contains("%2F") && !error.contains("hunter"),
                "{error}"
            );
        }
        let error = preset("postgres", "postgres://u:a/hunter@h/db").err();
        assert!(error.is_some_and(|error| error.to_string().contains("PGPASSWORD")));
        for address in ["redis://:a@b@h/0", "redis://h/0?password=a@b"] {
            let credential = preset("redis", address).unwrap().credential;
            assert_eq!(credential, Some(("REDISCLI_AUTH", "a@b".into())));
        }
    }

    #[test]
    fn an_unusable_target_is_refused_without_being_quoted() {
        for (sink, address) in [
            ("postgres", "https://u:hunter@h"),
            ("postgres", "postgres:hunter@h"),
            ("postgres", "postgres://u:1#hunter@h"),
            ("postgres", "postgres://h/db"),
            ("turbopuffer", ""),
            ("opensearch", "https://h?token=hunter"),
            ("webhook", "https://u:hunter@h"),
            ("webhook", "https://a{{ row.host }}/b"),
        ] {
            let error = preset(sink, address).err().expect(address);
            assert!(!error.to_string().contains("hunter"), "{error}");
        }
    }
}
