//! Logins, TLS and URLs.

use super::*;

#[tokio::test]
async fn a_wrong_or_missing_password_is_told_without_showing_it() {
    let password = Some("right".to_owned());
    let server = server_with(Options {
        password,
        ..Options::default()
    })
    .await;
    let given = |password: &str| {
        ConnectOptions::parse(Names::materialize(), &server.url(), Some(password.into()))
    };
    assert!(Session::connect(&given("right").unwrap()).await.is_ok());

    let wrong = given("hunter2").unwrap();
    let error = refused(&wrong).await;
    assert_eq!(error.code.as_deref(), Some("28P01"));
    assert!(error.to_string().contains("its password"), "{error}");
    assert!(!format!("{error:?}{wrong:?}").contains("hunter2"));

    let error = refused(&options(&server.url())).await;
    assert_eq!(error.kind, ErrorKind::Connection);
    assert!(
        error.to_string().contains("materialize.password_env"),
        "{error}"
    );
}

#[tokio::test]
async fn a_port_that_nobody_listens_on_is_named() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let error = refused(&options(&format!("postgres://u@{address}/db"))).await;
    assert_eq!((error.kind, &error.code), (ErrorKind::Connection, &None));
    let start = format!("cannot connect to {address}: Connection refused");
    assert!(error.message.starts_with(&start), "{}", error.message);
    assert!(
        error.to_string().contains("check materialize.url"),
        "{}",
        error.message
    );
}

#[tokio::test]
async fn a_server_that_accepts_and_never_answers_is_given_up() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let url = format!("postgres://u@{address}/db?connect_timeout=1");
    let error = refused(&options(&url)).await;
    assert!(error.message.contains("no response within 1s"), "{error}");
}

/// Returns a server for `localhost`, the file of its certificate, and that of another authority.
async fn encrypted() -> (Server, tempfile::TempDir, PathBuf, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let identity = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let own = identity();
    let other = identity();
    let tls = Some(Tls {
        certificate_pem: own.cert.pem().into_bytes(),
        key_pem: own.signing_key.serialize_pem().into_bytes(),
    });
    let server = server_with(Options {
        tls,
        ..Options::default()
    })
    .await;
    let file = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let own = file("own.pem", own.cert.pem());
    let other = file("other.pem", other.cert.pem());
    (server, directory, own, other)
}

#[tokio::test]
async fn each_sslmode_checks_what_it_says() {
    let (server, _directory, own, other) = encrypted().await;
    let by_name = server.url().replace("127.0.0.1", "localhost");
    let by_address = server.url();
    let own = own.display();
    let other = other.display();
    for url in [
        format!("{by_address}?sslmode=disable"),
        format!("{by_address}?sslmode=prefer"),
        format!("{by_address}?sslmode=require"),
        format!("{by_address}?sslmode=verify-ca&sslrootcert={own}"),
        format!("{by_name}?sslmode=verify-full&sslrootcert={own}"),
        by_address.clone(),
        format!("{by_name}?sslrootcert={own}"),
    ] {
        assert!(Session::connect(&options(&url)).await.is_ok(), "{url}");
    }
    for (url, remedy) in [
        (
            format!("{by_address}?sslmode=verify-full&sslrootcert={own}"),
            "verify-ca",
        ),
        (
            format!("{by_address}?sslmode=verify-ca&sslrootcert={other}"),
            "sslrootcert",
        ),
        (
            format!("{by_address}?sslmode=require&sslrootcert={other}"),
            "sslrootcert",
        ),
        (
            format!("{by_name}?sslmode=verify-full&sslrootcert={other}"),
            "sslrootcert",
        ),
        (format!("{by_name}?sslrootcert={other}"), "sslrootcert"),
        (format!("{by_address}?sslrootcert={own}"), "verify-ca"),
    ] {
        let error = refused(&options(&url)).await;
        assert_eq!(error.kind, ErrorKind::Connection);
        // The error must have a code, because an error without one would be retried.
        assert_eq!(error.code.as_deref(), Some("08P01"), "{url}: {error}");
        assert!(error.message.starts_with("cannot trust"), "{url}: {error}");
        assert!(error.to_string().contains(remedy), "{url}: {error}");
    }
}

#[tokio::test]
async fn a_server_without_tls_is_refused_where_encryption_is_demanded() {
    let server = server().await;
    let error = refused(&options(&format!("{}?sslmode=require", server.url()))).await;
    assert!(error.message.contains("does not offer TLS"), "{error}");
}

#[test]
fn a_bad_url_is_explained_without_showing_it() {
    for (url, says) in [
        ("", "postgres://"),
        ("hunter2", "postgres://"),
        ("http://u:hunter2@h/db", "postgres://"),
        ("postgres://u:hunter2/x@h:z/db", "postgres://"),
        ("postgres://u:hunter2@localhost/db#x", "%XX"),
        // The part before an unescaped / ? or # looks like a port.
        ("postgres://u:6875/hunter2@h/db", "%XX"),
        ("postgres://u:6875?hunter2@h/db", "%XX"),
        ("postgres://u:6875#hunter2@h/db", "%XX"),
        (
            "postgres://u:hunter2@localhost/db?nonsense=1",
            "the option nonsense",
        ),
        (
            "postgres://u:hunter2@localhost/db?application_name=a&connect_timeout=soon",
            "the option connect_timeout",
        ),
        (
            "postgres://localhost/db?password=not&hunter=hunter2",
            "an option after the ?",
        ),
        (
            "postgres://u:hunter2@localhost/db?sslmode=on",
            "verify-full",
        ),
        (
            "postgres://u:hunter2@localhost/db?sslmode=verify-ca",
            "sslmode=verify-full",
        ),
        (
            "postgres://u:hunter2@localhost/db?sslmode=require&sslrootcert=system",
            "sslmode=verify-full",
        ),
        (
            "postgres://u:hunter2@localhost/db?sslmode=verify-ca&sslrootcert=/no/such.pem",
            "/no/such.pem",
        ),
    ] {
        let error = ConnectOptions::parse(Names::materialize(), url, None).unwrap_err();
        assert!(error.to_string().contains(says), "{error}");
        assert!(!format!("{error:?} {error}").contains("hunter2"), "{error}");
    }
}

#[test]
fn a_user_may_be_an_address_of_mail_as_it_is() {
    for user in ["joe@example.com", "joe%40example.com"] {
        let options = options(&format!("postgres://{user}:x@localhost:6875/materialize"));
        assert_eq!(options.target(), "localhost:6875");
    }
}
