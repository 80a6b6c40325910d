//! A guest that sends requests through every function that the host has for it.

use std::fmt::Write;

use super::Asked;
use crate::support::{Guest, OK};

/// `send`, `start` and `start-text`.
pub const DOORS: usize = 3;

/// Where the guest has the requests in its memory. What the host brings is below.
const START: usize = 32 << 10;

/// Bytes of a request: four texts or lists with their lengths, and the timeout.
const REQUEST: usize = 40;

const IMPORTS: &str = r#"
  (import "materialize:sink/http@0.1.0" "send"
    (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (import "materialize:sink/http@0.1.0" "start"
    (func $start (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (import "materialize:sink/http@0.1.0" "start-text"
    (func $start_text (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (import "materialize:sink/http@0.1.0" "[method]exchange.wait" (func $wait (param i32 i32)))
  (import "materialize:sink/http@0.1.0" "[resource-drop]exchange" (func $over (param i32)))
"#;

/// Sends all requests through all doors. The failure has a word for each: `k` and the first digit of
/// the status, or the number of the error, with two letters of the code of a denial.
const WRITE: &str = r#"
  (local $door i32) (local $at i32) (local $out i32) (local $exchange i32)
  (global.set $heap (i32.const 65536))
  (local.set $out (i32.const 1024))
  (loop $doors
    (local.set $at (i32.const START))
    (loop $requests
      (if (i32.eqz (local.get $door))
        (then (call $send REQUEST (i32.const 800)))
        (else
          (if (i32.eq (local.get $door) (i32.const 1))
            (then (call $start REQUEST (i32.const 800)))
            (else (call $start_text REQUEST
              (i32.load offset=24 (local.get $at)) (i32.load offset=28 (local.get $at))
              (i32.const 800))))
          (if (i32.eqz (i32.load8_u (i32.const 800)))
            (then
              (local.set $exchange (i32.load (i32.const 804)))
              (call $wait (local.get $exchange) (i32.const 800))
              (call $over (local.get $exchange))))))
      (if (i32.eqz (i32.load8_u (i32.const 800)))
        (then
          (i32.store8 (local.get $out) (i32.const 107))
          (i32.store8 offset=1 (local.get $out)
            (i32.add (i32.const 48) (i32.div_u (i32.load16_u (i32.const 804)) (i32.const 100))))
          (local.set $out (i32.add (local.get $out) (i32.const 2))))
        (else
          (i32.store8 (local.get $out) (i32.add (i32.const 48) (i32.load8_u (i32.const 804))))
          (local.set $out (i32.add (local.get $out) (i32.const 1)))
          (if (i32.eqz (i32.load8_u (i32.const 804)))
            (then
              ;; Behind `denied: `.
              (i32.store16 (local.get $out) (i32.load16_u offset=8 (i32.load (i32.const 808))))
              (local.set $out (i32.add (local.get $out) (i32.const 2)))))))
      (i32.store8 (local.get $out) (i32.const 32))
      (local.set $out (i32.add (local.get $out) (i32.const 1)))
      (local.set $at (i32.add (local.get $at) (i32.const 40)))
      (br_if $requests (i32.lt_u (local.get $at) (i32.const END))))
    (local.set $door (i32.add (local.get $door) (i32.const 1)))
    (br_if $doors (i32.lt_u (local.get $door) (i32.const 3))))
  (call $echo (i32.const 1024) (i32.sub (local.get $out) (i32.const 1024)))
"#;

/// The guest with these requests.
pub fn sender(requests: &[Asked]) -> Vec<u8> {
    let end = START + requests.len() * REQUEST;
    let mut records = Vec::new();
    let mut texts = Vec::new();
    let word = |number: usize| (number as u32).to_le_bytes();
    for request in requests {
        let mut put = |bytes: &[u8]| {
            // Lists of texts are aligned.
            texts.resize(texts.len().next_multiple_of(4), 0);
            let at = end + texts.len();
            texts.extend_from_slice(bytes);
            at
        };
        let mut headers = Vec::new();
        for (name, value) in &request.headers {
            for text in [name, value] {
                headers.extend(word(put(text.as_bytes())));
                headers.extend(word(text.len()));
            }
        }
        let fields = [
            (put(request.method.as_bytes()), request.method.len()),
            (put(request.url.as_bytes()), request.url.len()),
            (put(&headers), request.headers.len()),
            (put(b"{{secret:key}}"), "{{secret:key}}".len()),
            (0, 0),
        ];
        for (at, length) in fields {
            records.extend([word(at), word(length)].concat());
        }
    }
    let data = [records, texts].concat();
    assert!(START + data.len() < 64 << 10, "too many requests");
    let mut escaped = String::new();
    for byte in data {
        write!(escaped, "\\{byte:02x}").expect("memory");
    }
    let request: String = (0..REQUEST / 4)
        .map(|field| format!("(i32.load offset={} (local.get $at)) ", field * 4))
        .collect();
    let write = WRITE.replace("REQUEST", &request);
    let write = write.replace("START", &START.to_string());
    let guest = Guest {
        describe: "",
        imports: &format!("{IMPORTS}(data (i32.const {START}) \"{escaped}\")"),
        open: OK,
        checkpoint: OK,
        write: &write.replace("END", &end.to_string()),
    };
    guest.build()
}
