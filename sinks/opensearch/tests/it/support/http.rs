//! A small HTTP client, with the capabilities of a host.

use std::cell::{Cell, RefCell};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mz_sink_guest::{Clock, Exchange, Http, HttpError, Level, Log, Request, Response};

use crate::embeddings::{SERVICE, Service};

/// Sends each request on its own connection, and waits for the response at once.
#[derive(Clone)]
pub struct Net {
    url: String,
    /// Added to the time, in milliseconds.
    passed_ms: Rc<Cell<u64>>,
    /// What the sink has logged.
    pub logged: Rc<RefCell<Vec<String>>>,
    /// The last text that the sink has passed to the host for `status --failure`. The host never logs it.
    pub trace: Rc<RefCell<String>>,
    /// The size of the bodies of the sink's requests and of their responses.
    pub transferred_bytes: Rc<Cell<usize>>,
    /// Responses to URLs that end with this report a failed shard.
    pub failed_shard: Rc<Cell<Option<&'static str>>>,
    /// The embeddings service.
    pub service: Service,
}

impl Net {
    pub fn new(url: &str) -> Self {
        Net {
            url: url.to_owned(),
            passed_ms: Rc::default(),
            logged: Rc::default(),
            trace: Rc::default(),
            transferred_bytes: Rc::default(),
            failed_shard: Rc::default(),
            service: Service::default(),
        }
    }

    /// Lets time pass for the sink.
    pub fn pass(&self, time: Duration) {
        let passed = self.passed_ms.get() + time.as_millis() as u64;
        self.passed_ms.set(passed);
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn ask(&self, method: &str, path: &str, body: String) -> io::Result<Response> {
        let request = Request::new(method, format!("{}{path}", self.url))
            .header("content-type", "application/json");
        let body = body.into_bytes();
        send(&Request { body, ..request })
    }
}

fn send(request: &Request) -> io::Result<Response> {
    let place = request.url.strip_prefix("http://").expect("a URL");
    let (address, path) = place.split_once('/').expect("a path");
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut head = format!(
        "{} /{path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n",
        request.method
    );
    for (name, value) in &request.headers {
        head += &format!("{name}: {value}\r\n");
    }
    head += &format!("content-length: {}\r\n\r\n", request.body.len());
    stream.write_all(head.as_bytes())?;
    stream.write_all(&request.body)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n");
    let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
    let head = String::from_utf8_lossy(&answer[..end]).into_owned();
    let body = answer.split_off(end + 4);
    let mut lines = head.lines();
    let status = lines.next().and_then(|line| line.get(9..12)?.parse().ok());
    let headers = lines.filter_map(|line| line.split_once(": "));
    let headers: Vec<_> = headers.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
    let length = headers.iter().find(|(name, _)| name == "content-length");
    if length.is_some_and(|(_, length)| *length != body.len().to_string()) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Response {
        status: status.ok_or(io::ErrorKind::InvalidData)?,
        headers,
        body,
    })
}

/// The answer to a request that was sent already.
pub struct Answered(Result<Response, HttpError>);

impl Exchange for Answered {
    fn wait(self) -> Result<Response, HttpError> {
        self.0
    }
}

impl Http for Net {
    type Exchange = Answered;

    fn start(&self, request: Request) -> Result<Answered, HttpError> {
        if request.url.starts_with(SERVICE) {
            return Ok(Answered(Ok(self.service.respond(&request.body))));
        }
        let mut answer = send(&request);
        let bytes = request.body.len() + answer.as_ref().map_or(0, |response| response.body.len());
        self.transferred_bytes.update(|before| before + bytes);
        if let (Ok(response), Some(part)) = (&mut answer, self.failed_shard.get())
            && request.url.ends_with(part)
        {
            let body = String::from_utf8_lossy(&response.body);
            response.body = body.replace(r#""failed":0"#, r#""failed":1"#).into();
        }
        Ok(Answered(
            answer.map_err(|error| HttpError::MaybeSent(error.to_string())),
        ))
    }
}

impl Clock for Net {
    fn now_ms(&self) -> u64 {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970");
        now.as_millis() as u64 + self.passed_ms.get()
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.pass(Duration::from_millis(milliseconds.into()));
    }
}

impl Log for Net {
    fn log(&self, _: Level, message: &str, fields: &[(&str, &str)]) {
        if fields.iter().any(|(name, _)| *name == "mz:traceback") {
            return *self.trace.borrow_mut() = message.into();
        }
        // Only `check` shows these lines.
        if matches!(fields, [("mz:null-key", _), ..]) {
            return;
        }
        let message = &mz_sink_guest::testing::logged_text(message, fields);
        let line = format!("{message} {fields:?}");
        self.logged.borrow_mut().push(line);
    }
}
