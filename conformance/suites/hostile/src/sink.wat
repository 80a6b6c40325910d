  (import "materialize:sink/changes@0.1.0" "[method]batch.info"
    (func $info (param i32 i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.next"
    (func $next (param i32 i32 i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.next-json"
    (func $next_json (param i32 i32 i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.rewind"
    (func $rewind (param i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.reject"
    (func $reject (param i32 i64 i32 i32 i32 i32 i32)))
  ;; Method, URL, headers, body: address and length of each; 1 and milliseconds, or 0; the result.
  (import "materialize:sink/http@0.1.0" "send"
    (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (import "materialize:sink/http@0.1.0" "start"
    (func $start (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (import "materialize:sink/http@0.1.0" "[method]exchange.wait"
    (func $wait (param i32 i32)))
  (import "materialize:sink/log@0.1.0" "emit"
    (func $emit (param i32 i32 i32 i32 i32)))
  (import "materialize:sink/clock@0.1.0" "now" (func $now (result i64)))
  (import "materialize:sink/clock@0.1.0" "monotonic" (func $monotonic (result i64)))
  (import "materialize:sink/random@0.1.0" "bytes" (func $random (param i32 i32)))

  ;; Up to 1024 it is taken by what follows, and from 65536 on by what the host hands over.
  (memory (export "memory") 2)
  (global $heap (mut i32) (i32.const 65536))
  (data (i32.const 16) "hostile")
  (data (i32.const 32) "1.2.3")
  (data (i32.const 48) "{}")
  ;; What `describe` returns: name, version, guarantee, envelope, netted, schema.
  (data (i32.const 64)
    "\10\00\00\00\07\00\00\00\20\00\00\00\05\00\00\00\01\00\01\00\30\00\00\00\02\00\00\00")
  ;; The same with the schema at this address, a text that ends with a zero.
  (func $with_schema (param $text i32) (result i32)
    (local $end i32)
    (local.set $end (local.get $text))
    (loop $more
      (local.set $end (i32.add (local.get $end) (i32.const 1)))
      (br_if $more (i32.load8_u (local.get $end))))
    (i32.store (i32.const 84) (local.get $text))
    (i32.store (i32.const 88) (i32.sub (local.get $end) (local.get $text)))
    (i32.const 64))
  (data (i32.const 96) "echo")
  (data (i32.const 104) "GET")
  (data (i32.const 112) "POST")

  ;; `[sink] url` of the configuration, if it is all there.
  (global $url (mut i32) (i32.const 0))
  (global $url_len (mut i32) (i32.const 0))

  ;; The checkpoint: at 560 the result of `open` and `checkpoint`, first without a text.
  (func $committed (result i32) (i32.const 560))
  (func $commit (param $text i32) (param $len i32) (result i32)
    (i32.store8 (i32.const 564) (i32.const 1))
    (i32.store (i32.const 568) (local.get $text))
    (i32.store (i32.const 572) (local.get $len))
    (i32.const 512))

  ;; A permanent failure `echo` with this message.
  (func $fail (param $text i32) (param $len i32) (result i32)
    (i32.store8 (i32.const 640) (i32.const 1))
    (i32.store8 (i32.const 644) (i32.const 1))
    (i32.store (i32.const 648) (i32.const 96))
    (i32.store (i32.const 652) (i32.const 4))
    (i32.store (i32.const 656) (local.get $text))
    (i32.store (i32.const 660) (local.get $len))
    (i32.const 640))
  ;; The same with the text of a refused request, whose result is at 768.
  (func $fail_refused (result i32)
    (call $fail (i32.load (i32.const 776)) (i32.load (i32.const 780))))

  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (local $at i32)
    (local.set $at (i32.and (i32.add (global.get $heap) (i32.const 7)) (i32.const -8)))
    (global.set $heap (i32.add (local.get $at) (local.get 3)))
    (block $enough
      (loop $more
        (br_if $enough (i32.le_u (global.get $heap)
          (i32.mul (memory.size) (i32.const 65536))))
        (drop (memory.grow (i32.const 16)))
        (br $more)))
    (local.get $at))

  (func (export "materialize:sink/sink@0.1.0#describe") (result i32) (call $describe))
  (func (export "materialize:sink/sink@0.1.0#open")
    (param i32 i32 i32 i32 i32 i32) (result i32)
    ;; {"url":"..."}
    (global.set $url (i32.add (local.get 2) (i32.const 8)))
    (global.set $url_len (i32.sub (local.get 3) (i32.const 10)))
    (call $open (local.get 0) (local.get 1) (local.get 2) (local.get 3) (local.get 4)
      (local.get 5)))
  (func (export "materialize:sink/sink@0.1.0#checkpoint") (result i32) (call $checkpoint))
  (func (export "materialize:sink/sink@0.1.0#write")
    (param i32 i32 i32 i32 i32 i32) (result i32)
    (call $write (local.get 0) (local.get 1) (local.get 2) (local.get 3) (local.get 4)
      (local.get 5)))
  (func (export "materialize:sink/sink@0.1.0#close") (call $close))
