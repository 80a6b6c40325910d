//! How a cluster is set up.

use std::fmt::Write;

/// The options of a cluster. The default is a server that starts and works quickly, with the
/// server's own defaults for everything that a client can notice.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// More settings, as in `postgresql.conf`: `("max_connections", "10")`. They win over all
    /// others.
    pub settings: Vec<(&'static str, &'static str)>,
    /// Rules before those of `pg_hba.conf`, such as `hostnossl all all all reject`.
    pub access: Vec<&'static str>,
    /// Wait until the disk has the data, as the server does by default. Measurements need this, but
    /// tests of crashes do not: when the server dies, the operating system still has everything
    /// that the server wrote. Only a crash of the whole machine loses it.
    pub durable: bool,
    /// The names and addresses in the server's certificate, such as `localhost`. Without any, the
    /// server has no TLS.
    pub tls_names: Vec<String>,
    /// The size in bytes of a disk of its own for the tablespace `small`, where any role can create
    /// tables. It is empty again after a restart. Only root can have this, and only on Linux.
    pub small_disk: Option<u64>,
}

impl Options {
    /// The lines for the end of `postgresql.conf`, where the last line about a setting counts.
    pub(crate) fn lines(&self) -> String {
        let mut settings = vec![("listen_addresses", "127.0.0.1")];
        if !self.durable {
            settings.extend([
                ("fsync", "off"),
                ("full_page_writes", "off"),
                // In the folder of the data, where nothing is left behind after `kill -9`.
                ("dynamic_shared_memory_type", "mmap"),
            ]);
        }
        if !self.tls_names.is_empty() {
            // Paths are relative to the folder of the data.
            settings.extend([
                ("ssl", "on"),
                ("ssl_cert_file", "../server.crt"),
                ("ssl_key_file", "../server.key"),
            ]);
        }
        settings.extend(&self.settings);
        settings
            .iter()
            .fold(String::new(), |mut lines, (name, value)| {
                let _ = writeln!(lines, "{name} = '{}'", value.replace('\'', "''"));
                lines
            })
    }
}
