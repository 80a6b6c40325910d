//! A `serve` that accepts uploads, and a tenant with its tokens and files.

use std::collections::BTreeMap;
use std::fs;

use e2e::{Directory, Ended, Host, PATIENCE};

pub(super) const DEPLOY: &str = "acme-deploys-0123456789";
pub(super) const STATUS: &str = "acme-looks-0123456789";
pub(super) const RECOVERY: &str = "acme-recovers-0123456789";

pub(super) trait Prints {
    fn prints(self, text: &str);
}

impl Prints for Ended {
    #[track_caller]
    fn prints(self, text: &str) {
        assert!(
            self.code == Some(0) && self.output.contains(text),
            "{}",
            self.output
        );
    }
}

/// A `serve` with TLS, whose sink `acme/s0` is not in the directory but in the tenant's `s0.toml`.
pub(super) struct Fixture {
    pub(super) directory: Directory,
    pub(super) host: Host,
    pub(super) url: String,
}

impl Fixture {
    pub(super) async fn start() -> Self {
        let directory = Directory::new(1).await.unwrap();
        // Like that of `openssl req -x509`, the certificate is its own authority.
        let mut certificate = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        certificate.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = certificate.self_signed(&key).unwrap();
        let tenant = fs::read_to_string(directory.path("tenants/acme.toml")).unwrap();
        let tenant = tenant.replace("sinks = 10000", "sinks = 1")
            + "deploy_token.file = '../deploy'\nstatus_token.file = '../status'\n\
               recovery_token.file = '../recovery'\nlimits.component.size = '2MiB'";
        let serve = "tls = { cert_file = 'tls.crt', key_file = 'tls.key' }\n\
                     admin.listen = '127.0.0.1:0'";
        for (file, text) in [
            ("tls.crt", &*certificate.pem()),
            ("tls.key", &key.serialize_pem()),
            ("deploy", DEPLOY),
            ("status", STATUS),
            ("recovery", RECOVERY),
            ("serve.toml", serve),
            ("tenants/acme.toml", &tenant),
        ] {
            directory.write(file, text).unwrap();
        }
        fs::rename(directory.path("sinks/acme"), directory.path("../home")).unwrap();
        let (host, url) = Self::serve(&directory).await;
        Self {
            directory,
            host,
            url,
        }
    }

    pub(super) async fn serve(directory: &Directory) -> (Host, String) {
        let mut host = directory.serve(&[]).unwrap();
        host.until_logged("serving").await;
        let output = host.output();
        let url = output.split_once("health are at ").unwrap().1;
        (host, url.split([';', '\n']).next().unwrap().to_owned())
    }

    pub(super) fn spawn(&self, token: &str, words: &str) -> Host {
        let words = format!(
            "{words} --server {} --ca-file ../directory/tls.crt",
            self.url
        );
        let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
        let home = self.directory.path("../home");
        Host::start_from(&home, &words, &home, &[("MZ_WASM_SINK_TOKEN", token)]).unwrap()
    }

    pub(super) async fn run(&self, token: &str, words: &str) -> Ended {
        self.spawn(token, words).end(PATIENCE).await.unwrap()
    }

    /// Runs a command on the server's machine.
    pub(super) async fn locally(&self, words: &str) -> Ended {
        let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
        let host = Host::start_with(&words, self.directory.path("").parent().unwrap());
        host.unwrap().end(PATIENCE).await.unwrap()
    }

    pub(super) async fn deploy(&self) {
        let deployed = self.run(DEPLOY, "deploy s0.wasm --config s0.toml").await;
        deployed.prints("acme/s0: deployed; its state is `running`");
    }

    /// Writes `changed.toml`: the good configuration with one replacement.
    pub(super) fn change(&self, from: &str, to: &str) {
        let good = fs::read_to_string(self.directory.path("../home/s0.toml")).unwrap();
        assert!(good.contains(from), "{from}");
        let changed = good.replacen(from, to, 1);
        self.directory
            .write("../home/changed.toml", &changed)
            .unwrap();
    }

    /// A valid component with another digest.
    pub(super) fn second_component(&self) {
        let mut bytes = fs::read(self.directory.kv.component()).unwrap();
        bytes.extend([0, 2, 1, b'2']);
        fs::write(self.directory.path("../home/v2.wasm"), bytes).unwrap();
    }

    pub(super) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let entries = fs::read_dir(self.directory.path("sinks/acme"))
            .into_iter()
            .flatten();
        let entries = entries.map(Result::unwrap);
        entries
            .map(|entry| {
                (
                    entry.file_name().into_string().unwrap(),
                    fs::read(entry.path()).unwrap(),
                )
            })
            .collect()
    }

    pub(super) async fn delivers(&mut self, key: usize) {
        for sink in 0..2 {
            self.directory.insert(sink, key).await.unwrap();
            self.directory
                .caught_up(sink, &mut self.host)
                .await
                .unwrap();
        }
    }
}
