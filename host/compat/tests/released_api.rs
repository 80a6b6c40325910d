//! Released names and exhaustive struct literals keep compiling.

use std::time::Duration;

use mz_sink_plugin::http::{self, HttpClient, HttpOptions, StandIn};
use mz_sink_plugin::interpose::{Ending, Fate::Passes};

const _: (Ending<'_>, http::Ending, mz_sink_plugin::interpose::Fate) =
    (Ending::Done, http::Ending::Accepted, Passes);

#[test]
fn struct_literals_need_no_new_fields() {
    let grant = mz_sink_config::HttpGrant {
        url: "https://a.test".into(),
        methods: None,
        headers: Vec::new(),
        private: Vec::new(),
        rate: Default::default(),
        trace: false,
    };
    let options = HttpOptions {
        policy: Default::default(),
        secrets: Vec::new(),
        signing: Vec::new(),
        keys: None,
        roots: Default::default(),
        resolver: HttpOptions::default().resolver,
        stand_ins: vec![StandIn::new("f", &grant.url, "http://b.test").expect("URLs")],
        rate: Default::default(),
        timeout: Duration::from_secs(1),
        request_bytes: 1,
        response_bytes: 1,
        header_bytes: 1,
        in_flight: 1,
        trace_headers: None,
    };
    assert!(HttpClient::new(options).is_ok());
}
