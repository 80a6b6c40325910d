//! The presets of the cloud queues, whose requests the host signs.

use mz_sink_message::{Message, setting};
use toml::Value;
use url::Url;

use crate::presets::{HTTP, base_url};
use crate::target::{Preset, Target, TargetError, decode};

const PUBSUB: &str = "https://pubsub.googleapis.com";

pub(crate) fn sqs(target: &Target) -> Result<Preset, TargetError> {
    const EXPECTED: TargetError = TargetError::Expected("the URL of a queue");
    if target.address.starts_with("arn:") {
        return Err(EXPECTED);
    }
    let url = target.url(HTTP)?;
    let queue_url = base_url(&url)?;
    if url
        .path()
        .split('/')
        .filter(|segment| !segment.is_empty())
        .count()
        < 2
    {
        return Err(EXPECTED);
    }
    let region = aws_region(&url)
        .or_else(|| (target.variable)("AWS_REGION"))
        .or_else(|| (target.variable)("AWS_DEFAULT_REGION"))
        .unwrap_or_else(|| "us-east-1".into());
    // Every request goes to the path `/`, and names the queue in its body.
    let origin = url.origin().ascii_serialization();
    let identity = if (target.is_set)("AWS_ACCESS_KEY_ID") {
        None
    } else {
        aws_identity(target)
    };
    let credentials = match &identity {
        Some(identity) => format!("identity = {identity}\n"),
        None => aws_keys(target),
    };
    Ok(Preset {
        tables: format!(
            "[grants]\nhttp = [{{ url = {host}, methods = [\"POST\"], headers = [\"x-amz-target\"] }}]\n\n\
             [signing.aws]\ntype = \"aws-v4\"\nregion = {region}\nservice = \"sqs\"\nhosts = [{host}]\n\
             {credentials}\n[sink]\nqueue_url = {url}\n",
            host = Value::from(origin.as_str()),
            region = Value::from(region),
            url = Value::from(queue_url.as_str()),
        ),
        grant: format!("POST {origin}"),
        privileges: "-- in AWS: sqs:SendMessage and sqs:GetQueueAttributes on the queue\n".into(),
        receiver: Some(queue_url),
        sends_events: true,
        needs_file: identity.map(|_| {
            Message::new("--to does not use the AWS identity of this environment").advise(
                "run `mz-wasm-sink init` with the same arguments to configure it in a file, or \
                 set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )
        }),
        ..Preset::default()
    })
}

/// The region in the name of a public, FIPS, VPC or legacy endpoint.
fn aws_region(url: &Url) -> Option<String> {
    let host = url.host_str()?;
    let domains = [
        ".amazonaws.com",
        ".amazonaws.com.cn",
        ".amazonaws.eu",
        ".api.aws",
        ".api.amazonwebservices.com.cn",
        ".api.amazonwebservices.eu",
    ];
    let name = domains
        .iter()
        .find_map(|domain| host.strip_suffix(domain))?;
    match name.split('.').collect::<Vec<_>>()[..] {
        ["queue"] => Some("us-east-1".into()),
        [.., "sqs" | "sqs-fips", region] | [.., region, "vpce"] | [region, "queue"] => {
            Some(region.into())
        }
        _ => None,
    }
}

/// The end of the signing rule, and its secrets.
fn aws_keys(target: &Target) -> String {
    let mut keys = vec![
        ("access_key_secret", "AWS_ACCESS_KEY_ID"),
        ("secret", "AWS_SECRET_ACCESS_KEY"),
    ];
    if (target.is_set)("AWS_SESSION_TOKEN") {
        keys.push(("session_token_secret", "AWS_SESSION_TOKEN"));
    }
    let mut rule = String::new();
    let mut secrets = String::new();
    for (setting, variable) in keys {
        let name = variable.to_ascii_lowercase();
        rule += &format!("{setting} = \"{name}\"\n");
        secrets += &format!("{name}.env = \"{variable}\"\n");
    }
    format!("{rule}\n[secrets]\n{secrets}")
}

/// The identity that the standard variables of the AWS SDKs describe, as an inline table.
fn aws_identity(target: &Target) -> Option<String> {
    let variable = target.variable;
    if let Some(role) = variable("AWS_ROLE_ARN")
        && let Some(file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE")
    {
        let role = Value::from(role);
        let file = absolute(&file);
        return Some(format!(
            "{{ type = \"web-identity\", role_arn = {role}, token_file = {file} }}"
        ));
    }
    // The path differs for each ECS task, so the file refers to the variable.
    let url = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        .map(|_| "http://169.254.170.2${AWS_CONTAINER_CREDENTIALS_RELATIVE_URI}".into())
        .or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?;
    let token = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
        .map(|file| format!(", token_file = {}", absolute(&file)));
    let url = Value::from(url);
    let token = token.unwrap_or_default();
    Some(format!("{{ type = \"container\", url = {url}{token} }}"))
}

pub(crate) fn pubsub(target: &Target) -> Result<Preset, TargetError> {
    let (endpoint, topic) = pubsub_topic(target)?;
    let base = format!("{endpoint}/v1/{}", topic.replace('%', "%25"));
    // A prefix ends at a slash, so one for the topic would not cover its methods.
    let publish = Value::from(format!("{base}:publish"));
    let grant = |url: &Value| format!("{{ url = {url}, methods = [\"POST\"] }}");
    let mut sink = format!("[sink]\ntopic = {}\n", Value::from(topic.as_str()));
    if endpoint != PUBSUB {
        sink += &format!("endpoint = {}\n", Value::from(endpoint.as_str()));
    }
    let preset = Preset {
        grant: format!("POST {base}:publish"),
        sends_events: true,
        ..Preset::default()
    };
    // A token must not travel unencrypted, and the emulator needs none.
    if endpoint.starts_with("http:") {
        return Ok(Preset {
            tables: format!("[grants]\nhttp = [{}]\n\n{sink}", grant(&publish)),
            receiver: Some(base),
            ..preset
        });
    }
    let test = Value::from(format!("{base}:testIamPermissions"));
    let key = (target.variable)("GOOGLE_APPLICATION_CREDENTIALS");
    Ok(Preset {
        tables: format!(
            "[grants]\nhttp = [\n  {},\n  {},\n]\n\n\
             [signing.google]\ntype = \"google\"\nhosts = [{}]\n\
             identity = {{ type = \"service-account\", secret = \"google_key\" }}\n\n\
             [secrets.google_key]\nfile = {}\n\n{sink}signing = \"google\"\n",
            grant(&publish),
            grant(&test),
            Value::from(endpoint),
            key.as_deref()
                .map_or("service-account.json".into(), absolute),
        ),
        grant: format!("{} and :testIamPermissions", preset.grant),
        privileges: "-- in Google Cloud: roles/pubsub.publisher on the topic\n".into(),
        // A topic is the same at every endpoint.
        receiver: Some(topic),
        needs_file: key.is_none().then(|| {
            Message::new("--to needs GOOGLE_APPLICATION_CREDENTIALS").advise_with(
                "set it to the key file of a service account, or run `mz-wasm-sink init` with the \
                 same arguments and set {} in the file",
                [setting("signing.google.identity")],
            )
        }),
        ..preset
    })
}

/// The endpoint, and the resource name of the topic.
fn pubsub_topic(target: &Target) -> Result<(String, String), TargetError> {
    const EXPECTED: TargetError =
        TargetError::Expected("projects/PROJECT/topics/TOPIC, or a URL with that path after /v1/");
    let (endpoint, topic) = if target.address.contains("://") {
        let url = target.url(HTTP)?;
        base_url(&url)?;
        let path = url.path().strip_prefix("/v1/").ok_or(EXPECTED)?;
        let topic = decode(path.trim_end_matches(":publish"));
        (url.origin().ascii_serialization(), topic)
    } else if let Some(host) = (target.variable)("PUBSUB_EMULATOR_HOST") {
        let url = Url::parse(&format!("http://{}", host.trim_start_matches("http://")));
        let url = url.ok().filter(|url| url.path() == "/");
        let url = url.ok_or(TargetError::Expected(
            "a URL, because PUBSUB_EMULATOR_HOST is not HOST:PORT",
        ))?;
        (url.origin().ascii_serialization(), target.address.into())
    } else {
        (PUBSUB.into(), target.address.into())
    };
    let is_id = |id: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.~+%:".contains(c);
        id.starts_with(|c: char| c.is_ascii_alphanumeric()) && id.chars().all(is_allowed)
    };
    match topic.split('/').collect::<Vec<_>>()[..] {
        ["projects", project, "topics", name] if is_id(project) && is_id(name) => {
            Ok((endpoint, topic))
        }
        _ => Err(EXPECTED),
    }
}

/// A variable's path is relative to the working directory, but a setting's to its file.
fn absolute(path: &str) -> Value {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    Value::from(&*path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Builtin;

    const QUEUE: &str = "https://sqs.eu-west-1.amazonaws.com/123456789012/q.fifo";
    const TOPIC: &str = "projects/p/topics/t";

    /// `environment` is `NAME=VALUE`, separated by spaces.
    fn try_preset(sink: &str, address: &str, environment: &str) -> Result<Preset, TargetError> {
        let variable = |name: &str| {
            let mut pairs = environment
                .split(' ')
                .filter_map(|pair| pair.split_once('='));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1.into())
        };
        let sink = Builtin::named(sink).unwrap();
        sink.preset_in(address, "orders", &variable)
    }

    fn preset(sink: &str, address: &str, environment: &str) -> (Preset, toml::Table) {
        let preset = try_preset(sink, address, environment).unwrap();
        let tables = preset.tables.parse().unwrap();
        (preset, tables)
    }

    #[test]
    fn the_region_comes_from_the_host_name_and_then_from_the_environment() {
        for (host, environment, region) in [
            ("sqs.eu-west-1.amazonaws.com", "AWS_REGION=x", "eu-west-1"),
            ("sqs-fips.us-east-2.amazonaws.com", "", "us-east-2"),
            ("sqs.cn-north-1.amazonaws.com.cn", "", "cn-north-1"),
            ("sqs.eu-west-2.api.aws", "", "eu-west-2"),
            ("sqs.eusc-de-east-1.amazonaws.eu", "", "eusc-de-east-1"),
            (
                "sqs.eusc-de-east-1.api.amazonwebservices.eu",
                "",
                "eusc-de-east-1",
            ),
            (
                "sqs.cn-north-1.api.amazonwebservices.com.cn",
                "",
                "cn-north-1",
            ),
            ("vpce-1.sqs.eu-west-3.vpce.amazonaws.com", "", "eu-west-3"),
            ("us-west-2.queue.amazonaws.com", "", "us-west-2"),
            ("queue.amazonaws.com", "AWS_REGION=x", "us-east-1"),
            ("localhost:1", "AWS_REGION=a AWS_DEFAULT_REGION=b", "a"),
            ("localhost:1", "AWS_DEFAULT_REGION=b", "b"),
            ("localhost:1", "", "us-east-1"),
        ] {
            let (_, tables) = preset("sqs", &format!("https://{host}/1/q"), environment);
            assert_eq!(tables["signing"]["aws"]["region"].as_str(), Some(region));
        }
    }

    #[test]
    fn an_aws_identity_needs_a_file_and_yields_to_keys() {
        for (environment, identity) in [
            (
                "AWS_ROLE_ARN=arn:r AWS_WEB_IDENTITY_TOKEN_FILE=/t",
                r#"{ type = "web-identity", role_arn = "arn:r", token_file = "/t" }"#,
            ),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://localhost/c AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=/t",
                r#"{ type = "container", url = "http://localhost/c", token_file = "/t" }"#,
            ),
        ] {
            let (found, _) = preset("sqs", QUEUE, environment);
            assert!(found.tables.contains(identity), "{}", found.tables);
            assert!(found.needs_file.is_some());

            let keys = format!("{environment} AWS_ACCESS_KEY_ID=hunter AWS_SESSION_TOKEN=hunter");
            let (found, tables) = preset("sqs", QUEUE, &keys);
            assert!(!found.tables.contains("identity") && !found.tables.contains("hunter"));
            assert_eq!(tables["secrets"].as_table().unwrap().len(), 3);
            assert_eq!(found.needs_file, None);
        }
    }

    #[test]
    fn pubsub_has_credentials_only_over_https() {
        let key = "GOOGLE_APPLICATION_CREDENTIALS=/key.json";
        let (found, tables) = preset("pubsub", TOPIC, key);
        assert_eq!(tables["secrets"]["google_key"]["file"], "/key.json".into());
        assert_eq!(found.needs_file, None);
        assert!(preset("pubsub", TOPIC, "").0.needs_file.is_some());

        let url = format!("http://localhost:1/v1/{TOPIC}");
        let emulator = format!("{key} PUBSUB_EMULATOR_HOST=localhost:1");
        for (address, environment) in [(url.as_str(), key), (TOPIC, &emulator)] {
            let (emulated, _) = preset("pubsub", address, environment);
            assert_eq!(emulated.grant, format!("POST {url}:publish"));
            assert!(!emulated.tables.contains("google"));
            assert_ne!(emulated.receiver, found.receiver);
        }
    }

    #[test]
    fn an_unusable_target_is_refused_without_being_quoted() {
        for (sink, address) in [
            ("sqs", "arn:aws:sqs:eu-west-1:1:hunter"),
            ("sqs", "https://h/hunter"),
            ("sqs", "https://u:hunter@h/1/q"),
            ("pubsub", "hunter"),
            ("pubsub", "projects/../topics/hunter"),
            ("pubsub", "projects/p/subscriptions/hunter"),
            ("pubsub", "https://h/v1/projects/p/topics/t?key=hunter"),
        ] {
            let error = try_preset(sink, address, "").err().expect(address);
            assert!(!error.to_string().contains("hunter"), "{error}");
        }
    }
}
