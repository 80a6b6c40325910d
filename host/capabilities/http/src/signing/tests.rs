//! Rules against signatures that others have published. `tests/it/signing.rs` has the official
//! programs as judges.

use std::time::Duration;

use http::HeaderValue;

use super::*;

const HOST: &str = "https://api.example";

fn rule(scheme: SigningScheme) -> Result<SigningRule, String> {
    SigningRule::new("r", &[HOST.into()], scheme).map_err(|error| error.to_string())
}

fn webhooks(secret: &str) -> Result<SigningRule, String> {
    rule(SigningScheme::StandardWebhooks {
        secret: secret.into(),
    })
}

fn hmac(change: impl FnOnce(&mut HmacSettings)) -> Result<SigningRule, String> {
    let mut settings = HmacSettings {
        secret: "a secret".into(),
        header: "x-signature".into(),
        template: "{hex}".into(),
        message: "{body}".into(),
        timestamp_header: None,
    };
    change(&mut settings);
    rule(SigningScheme::HmacSha256(settings))
}

/// The headers of a request with this body, signed at this time, in seconds since the epoch.
fn signed(rule: &SigningRule, headers: &[(&'static str, &str)], body: &str, time: u64) -> String {
    let pair = |(name, value): &(&'static str, &str)| {
        (
            HeaderName::from_static(name),
            HeaderValue::from_str(value).unwrap(),
        )
    };
    let mut headers: HeaderMap = headers.iter().map(pair).collect();
    rule.check(&headers).unwrap();
    let url = Url::parse("https://api.example/a%20b?c=d#e").unwrap();
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(time * 1000 + 999);
    let signing = rule.sign(&Method::POST, &url, &mut headers, body.as_bytes(), now);
    signing.unwrap();
    let shown = headers.iter().map(|(name, value)| {
        let value = value.to_str().unwrap();
        format!("{name}: {value}")
    });
    shown.collect::<Vec<_>>().join("\n")
}

#[test]
fn a_webhook_has_the_signature_that_its_specification_wants() {
    let id = ("webhook-id", "msg_27UH4WbU6Z5A5EzD8u03UvzRbpk");
    let body = r#"{"email":"test@example.com","username":"test_user"}"#;
    let key = "C2FVsBQIhrscChlQIMV+b5sSYspob7oD";
    for secret in [key.to_owned(), format!("whsec_{key}")] {
        let rule = webhooks(&secret).unwrap();
        assert_eq!(
            signed(&rule, &[id], body, 1_649_367_553),
            "webhook-id: msg_27UH4WbU6Z5A5EzD8u03UvzRbpk\n\
             webhook-timestamp: 1649367553\n\
             webhook-signature: v1,tZ1I4/hDygAJgO5TYxiSd6Sd0kDW6hPenDe+bTa3Kkw="
        );
    }
}

#[test]
fn the_forms_of_well_known_apis_can_be_written() {
    // GitHub: the example of its documentation.
    let github = hmac(|settings| {
        settings.secret = "It's a Secret to Everybody".into();
        settings.header = "X-Hub-Signature-256".into();
        settings.template = "sha256={hex}".into();
    });
    assert_eq!(
        signed(&github.unwrap(), &[], "Hello, World!", 0),
        "x-hub-signature-256: \
         sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
    );
    // Slack, with the path and the method besides. Computed with Python's `hmac`.
    let slack = hmac(|settings| {
        settings.header = "x-slack-signature".into();
        settings.template = "v0={base64}".into();
        settings.message = "v0:{timestamp}:{method}:{path}:{body}".into();
        settings.timestamp_header = Some("x-slack-request-timestamp".into());
    });
    assert_eq!(
        signed(&slack.unwrap(), &[], "é", 1_531_420_618),
        "x-slack-signature: v0=JI7dyLUO+yruUq9AjPujaFfpIik9l+k3T45ZIYtMeMo=\nx-slack-request-timestamp: 1531420618"
    );
    // Stripe.
    let stripe = hmac(|settings| {
        settings.header = "stripe-signature".into();
        settings.template = "t={timestamp},v1={hex}".into();
        settings.message = "{timestamp}.{body}".into();
    });
    assert_eq!(
        signed(&stripe.unwrap(), &[], "{}", 1_531_420_618),
        "stripe-signature: t=1531420618,v1=9bf16b5f4456d68de0ce81d7b7d243eea8c80150b97a6408e5d81bf9e3fe7ccc"
    );
}

#[test]
fn a_rule_that_cannot_work_is_refused_without_showing_its_key() {
    let refused = |rule: Result<SigningRule, String>, says: &str| {
        let error = rule.unwrap_err();
        assert!(error.starts_with(says), "{error}");
        assert!(
            !error.contains("Y2FuYXJ5") && !error.contains("a secret"),
            "{error}"
        );
    };
    for secret in [
        "",
        "whsec_",
        "whsec_Y2FuYXJ5",
        "Y2FuYXJ5 not base64",
        "whsk_Y2FuYXJ5",
    ] {
        refused(webhooks(secret), "signing.r.secret: ");
    }
    refused(webhooks(&"Y2FuYXJ5".repeat(11)), "signing.r.secret: ");
    refused(hmac(|s| s.header = "x y".into()), "signing.r.header: ");
    refused(hmac(|s| s.header = "host".into()), "signing.r.header: ");
    refused(
        hmac(|s| s.template = "sha256=".into()),
        "signing.r.template: ",
    );
    refused(
        hmac(|s| s.template = "{hex}\n".into()),
        "signing.r.template: ",
    );
    refused(
        hmac(|s| s.template = "{body}".into()),
        "signing.r.template: ",
    );
    refused(
        hmac(|s| s.message = "{timestamp}".into()),
        "signing.r.message: ",
    );
    refused(
        hmac(|s| s.message = "{timestamp}.{body}".into()),
        "signing.r.message: ",
    );
    let unsigned = hmac(|s| s.timestamp_header = Some("x-time".into()));
    refused(unsigned, "signing.r.message: ");
    let same = hmac(|s| {
        s.timestamp_header = Some("X-Signature".into());
        s.message = "{timestamp}.{body}".into();
    });
    refused(same, "signing.r.timestamp_header: ");
}

#[test]
fn a_sink_gives_the_id_and_leaves_the_rest_to_the_host() {
    let rule = webhooks("whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD").unwrap();
    let refused = |headers: &[(&'static str, &'static str)]| {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        };
        match rule.check(&headers.iter().map(pair).collect()) {
            Err(HttpError::Invalid(text)) => text,
            other => panic!("{other:?}"),
        }
    };
    assert!(refused(&[]).to_string().contains("webhook-id is missing"));
    for id in ["", "a.1649367553"] {
        assert!(
            refused(&[("webhook-id", id)])
                .to_string()
                .contains("without a period")
        );
    }
    for header in ["webhook-timestamp", "webhook-signature"] {
        let text = refused(&[("webhook-id", "a"), (header, "1")]);
        assert!(
            text.to_string().contains(header) && text.to_string().contains("remove it"),
            "{text}"
        );
    }
}

#[test]
fn a_rule_signs_only_for_its_hosts_and_when_it_is_asked_in_its_form() {
    let rules = SigningRules(vec![hmac(|_| ()).unwrap()]);
    let asked = |name: &str, header: &str, text: &str, url: &str| {
        let header = HeaderName::from_bytes(header.as_bytes()).unwrap();
        let found = rules.rule(name, (&header, text), &Url::parse(url).unwrap());
        found.map(|rule| rule.name.clone())
    };
    let placeholder = "{{sign:r}}";
    assert_eq!(asked("r", "x-signature", placeholder, HOST), Ok("r".into()));
    for (name, header, text, url, says) in [
        ("a", "x-signature", "{{sign:a}}", HOST, "` in [signing.a]"),
        (
            "r",
            "x-signature",
            placeholder,
            "https://x.example",
            "` in [signing.r]",
        ),
        (
            "r",
            "x-other",
            placeholder,
            HOST,
            "`x-signature: {{sign:r}}`",
        ),
        (
            "r",
            "x-signature",
            "sha256={{sign:r}}",
            HOST,
            "`x-signature: {{sign:r}}`",
        ),
    ] {
        match asked(name, header, text, url) {
            Err(HttpError::Denied(denial)) => {
                assert!(denial.text.to_string().contains(says), "{}", denial.text);
            }
            other => panic!("{other:?}"),
        }
    }
}
