//! Fetches components from a real registry, behind a server that misbehaves.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_registry::{FetchError, Fetched, Login, Options, PublicKey, fetch};
use registry_server::{Access, Fault, PASSWORD, Registry, Signer, TOKEN, USER};

const NAME: &str = "acme/sinks/orders";
const COMPONENT: &[u8] = b"\0asm, and more that the registry does not look at";

/// Options for a component in the registry, with everything local allowed.
fn options(registry: &Registry, digest: &str) -> Options {
    Options {
        registry: registry.host(),
        repository: NAME.to_owned(),
        digest: digest.to_owned(),
        login: None,
        public_key: None,
        certificates: Some(registry.certificates()),
        may_reach: Arc::new(|address: IpAddr| address.is_loopback()),
        folder: registry.folder().join("fetched"),
        folder_size: 1 << 20,
        component_size: 1 << 16,
        timeout: Duration::from_secs(60),
    }
}

fn login(password: &'static str) -> Option<Login> {
    Some(Login {
        username: USER.to_owned(),
        password: Arc::new(|| Ok(password.to_owned())),
    })
}

async fn pushed() -> (Registry, Options) {
    let registry = Registry::start().await.unwrap();
    let digest = registry.push(NAME, COMPONENT).await.unwrap();
    let _ = registry.front.seen();
    let options = options(&registry, &digest);
    (registry, options)
}

/// Fetches with an empty folder, and expects an error with these texts and without secrets.
async fn refused(registry: &Registry, options: &Options, says: &[&str]) -> FetchError {
    let options = Options {
        folder: registry.folder().join("empty"),
        ..options.clone()
    };
    let folder = options.folder.clone();
    let error = fetch(options).await.unwrap_err();
    let text = error.to_string();
    for part in says {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
    for secret in [PASSWORD, TOKEN] {
        assert!(!text.contains(secret), "{text}");
    }
    // Nothing but manifests may be left.
    let left = std::fs::read_dir(&folder).into_iter().flatten();
    let left: Vec<PathBuf> = left.map(|entry| entry.unwrap().path()).collect();
    assert!(
        left.iter().all(|path| path.extension().unwrap() == "json"),
        "{left:?}"
    );
    let _ = std::fs::remove_dir_all(&folder);
    error
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_component_is_fetched_once_and_then_nobody_is_asked() {
    let (registry, options) = pushed().await;
    let Fetched { file, digest } = fetch(options.clone()).await.unwrap();
    assert_eq!(std::fs::read(&file).unwrap(), COMPONENT);
    assert!(file.ends_with(format!("{}.wasm", digest.replace(':', "-"))));
    assert_eq!(registry.front.seen().len(), 2);

    let again = Fetched { file, digest };
    assert_eq!(fetch(options.clone()).await.unwrap(), again);
    assert_eq!(registry.front.seen(), []);

    // A damaged file is fetched again.
    std::fs::write(&again.file, "damaged").unwrap();
    assert_eq!(fetch(options.clone()).await.unwrap(), again);
    assert_eq!(std::fs::read(&again.file).unwrap(), COMPONENT);
    assert_eq!(registry.front.seen().len(), 1);

    drop(registry);
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_password_goes_to_the_registry_and_its_login_service_only() {
    let (registry, open) = pushed().await;
    let storage = format!("https://127.0.0.1:{}", registry.storage.port());
    registry
        .front
        .add_fault("/blobs/", Fault::Redirect(storage));
    for access in [Access::Password, Access::Token] {
        registry.front.set_access(access);
        let none = refused(
            &registry,
            &open,
            &["denied access to acme/", "401", "password_secret"],
        );
        assert!(none.await.may_pass());
        let wrong = Options {
            login: login("another password"),
            ..open.clone()
        };
        refused(
            &registry,
            &wrong,
            &["401", "check username and password_secret"],
        )
        .await;

        let known = Options {
            login: login(PASSWORD),
            folder: registry.folder().join(format!("{access:?}")),
            ..open.clone()
        };
        fetch(known).await.unwrap();
        let seen = registry.storage.seen();
        assert_eq!(seen.len(), 1);
        assert_eq!(seen[0].authorization, None);
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_password_is_read_only_if_the_registry_asks_for_it() {
    let (registry, options) = pushed().await;
    let unreadable = Options {
        login: Some(Login {
            username: USER.to_owned(),
            password: Arc::new(|| Err("there is no such file".into())),
        }),
        ..options
    };
    fetch(unreadable.clone()).await.unwrap();
    registry.front.set_access(Access::Token);
    refused(&registry, &unreadable, &["there is no such file"]).await;
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_registry_leads_only_to_allowed_addresses_and_never_without_encryption() {
    let (registry, options) = pushed().await;
    // The operator has named this address, so the registry may be there.
    let public = Options {
        registry: format!("127.0.0.1:{}", registry.front.port()),
        may_reach: Arc::new(|_| false),
        ..options.clone()
    };
    let to = |place: &str| {
        registry.front.clear_faults();
        registry
            .front
            .add_fault("/blobs/", Fault::Redirect(place.to_owned()));
    };
    let port = registry.storage.port();
    for (place, says) in [
        (format!("https://localhost:{port}"), "localhost, at "),
        (
            "https://10.0.0.1".to_owned(),
            "10.0.0.1, at 10.0.0.1, which is not a public address",
        ),
        (
            "https://[::ffff:169.254.169.254]".to_owned(),
            "not a public address",
        ),
        (format!("http://127.0.0.1:{port}"), "without encryption"),
        ("file:///etc/passwd?".to_owned(), "without encryption"),
    ] {
        to(&place);
        refused(&registry, &public, &[says]).await;
    }
    to(&format!("https://{}", registry.host()));
    refused(&registry, &options, &["after 5 redirects"]).await;
    assert_eq!(registry.storage.seen(), []);

    // A login service is such a place, too.
    registry.front.clear_faults();
    registry.front.set_access(Access::Token);
    let known = Options {
        login: login(PASSWORD),
        ..public
    };
    refused(&registry, &known, &["redirects to localhost, at "]).await;
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn something_else_than_what_the_digest_names_is_not_used() {
    let (registry, options) = pushed().await;
    for part in ["/manifests/", "/blobs/"] {
        registry.front.clear_faults();
        registry.front.add_fault(part, Fault::Changed);
        let says = [
            "sent content that does not match the ",
            "sha256:",
            "until you know why",
        ];
        assert!(!refused(&registry, &options, &says).await.may_pass());
    }
    registry.front.clear_faults();
    let absent = Options {
        digest: format!("sha256:{}", "0".repeat(64)),
        ..options.clone()
    };
    let says = [
        "does not have acme/sinks/orders/manifests/sha256:000",
        "check the name",
    ];
    assert!(refused(&registry, &absent, &says).await.may_pass());

    for (layers, says) in [
        (
            &[("application/vnd.oci.image.layer.v1.tar+gzip", COMPONENT)][..],
            "tar+gzip]; push it as",
        ),
        (
            &[("application/wasm", COMPONENT), ("application/wasm", b"2")],
            "several components",
        ),
    ] {
        let digest = registry.push_as(NAME, layers).await.unwrap();
        let other = Options {
            digest,
            ..options.clone()
        };
        assert!(!refused(&registry, &other, &[says]).await.may_pass());
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn an_answer_takes_no_more_memory_disk_or_time_than_is_allowed() {
    let (registry, options) = pushed().await;
    let small = Options {
        component_size: 10,
        ..options.clone()
    };
    refused(
        &registry,
        &small,
        &["`limits.component.size` allows 10", "raise it"],
    )
    .await;

    let quick = Options {
        timeout: Duration::from_millis(300),
        ..options.clone()
    };
    for (part, fault, says) in [
        (
            "/manifests/",
            Fault::Endless,
            "more than 4194304 bytes for a manifest",
        ),
        ("/blobs/", Fault::Endless, "does not match the component"),
        ("/manifests/", Fault::Cut(100), "closed the connection"),
        ("/blobs/", Fault::Cut(10), "closed the connection"),
        ("/blobs/", Fault::Status(503), "status 503; try again later"),
        ("/manifests/", Fault::Silence, "within 300ms"),
        (
            "/blobs/",
            Fault::Slow,
            "raise limits.component.fetch_timeout",
        ),
    ] {
        let is_late = matches!(fault, Fault::Silence | Fault::Slow);
        registry.front.clear_faults();
        registry.front.add_fault(part, fault);
        refused(&registry, if is_late { &quick } else { &options }, &[says]).await;
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_server_that_nobody_vouches_for_is_not_asked() {
    let (registry, options) = pushed().await;
    let stranger = Options {
        certificates: None,
        ..options.clone()
    };
    refused(&registry, &stranger, &["cannot be reached", "certificate"]).await;
    assert_eq!(registry.front.seen(), []);
    let missing = Options {
        certificates: Some("/nowhere.pem".into()),
        ..options
    };
    refused(&registry, &missing, &["/nowhere.pem", "check certificates"]).await;
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn with_a_key_only_what_it_has_signed_is_fetched() {
    let (registry, options) = pushed().await;
    let owner = Signer::new().unwrap();
    let other = Signer::new().unwrap();
    let with = |signer: &Signer| Options {
        public_key: Some(PublicKey::from_pem(signer.public_key().as_bytes()).unwrap()),
        ..options.clone()
    };
    let digest = &options.digest;
    refused(
        &registry,
        &with(&owner),
        &["the registry has no signature for it", "cosign sign"],
    )
    .await;

    let report = owner
        .says(digest, "https://example.com/it-has-a-fault/v1")
        .unwrap();
    let elsewhere = format!("sha256:{}", "1".repeat(64));
    let elsewhere = owner
        .says(&elsewhere, "https://sigstore.dev/cosign/sign/v1")
        .unwrap();
    for (bundle, says) in [
        (report, "the key signed a different kind of statement"),
        (elsewhere, "the signature is for a different artifact"),
        ("no bundle".to_owned(), "it has no statement"),
    ] {
        registry.attach(NAME, digest, &[bundle]).await.unwrap();
        assert!(!refused(&registry, &with(&owner), &[says]).await.may_pass());
    }
    let list = registry.sign(NAME, digest, &owner).await.unwrap();
    refused(
        &registry,
        &with(&other),
        &["it was signed with a different key"],
    )
    .await;
    fetch(with(&owner)).await.unwrap();

    // What was fetched for one key is not accepted for another.
    let _ = registry.front.seen();
    fetch(with(&owner)).await.unwrap();
    assert_eq!(registry.front.seen(), []);
    let error = fetch(with(&other)).await.unwrap_err();
    assert!(matches!(error, FetchError::Unsigned { .. }), "{error}");

    // A newer registry lists what refers to a manifest.
    registry.front.add_fault("/referrers/", Fault::Answer(list));
    registry
        .front
        .add_fault("/manifests/sha256-", Fault::Status(500));
    let listed = Options {
        folder: registry.folder().join("listed"),
        ..with(&owner)
    };
    fetch(listed).await.unwrap();
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_signature_that_is_listed_without_its_type_is_verified() {
    for listed in [Some("application/vnd.oci.empty.v1+json"), None] {
        let (registry, options) = pushed().await;
        let owner = Signer::new().unwrap();
        let other = Signer::new().unwrap();
        let list = registry.sign(NAME, &options.digest, &owner).await.unwrap();
        let mut list: serde_json::Value = serde_json::from_str(&list).unwrap();
        let entry = list["manifests"][0].as_object_mut().unwrap();
        entry.remove("artifactType");
        entry.extend(listed.map(|kind| ("artifactType".to_owned(), kind.into())));
        let with = |signer: &Signer| {
            registry
                .front
                .add_fault("/manifests/sha256-", Fault::Answer(list.to_string()));
            Options {
                public_key: Some(PublicKey::from_pem(signer.public_key().as_bytes()).unwrap()),
                ..options.clone()
            }
        };
        refused(
            &registry,
            &with(&other),
            &["it was signed with a different key"],
        )
        .await;
        fetch(with(&owner)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_registry_is_reached_through_the_proxy() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let (registry, options) = pushed().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = mz_sink_registry::Proxy {
        url: format!("http://u:p@{}", listener.local_addr().unwrap())
            .parse()
            .unwrap(),
        applies_to: Arc::new(|_| true),
    };
    let (heads, seen) = std::sync::mpsc::channel();
    let port = registry.front.port();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.unwrap().into());
            }
            heads.send(head).unwrap();
            let mut server = tokio::net::TcpStream::connect(("127.0.0.1", port))
                .await
                .unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    mz_sink_registry::fetch_via(options, Some(proxy))
        .await
        .unwrap();
    let head = seen.try_recv().unwrap();
    assert!(
        head.starts_with(&format!("CONNECT localhost:{port} ")),
        "{head}"
    );
    assert!(head.contains("Basic dTpw"), "{head}");
}
