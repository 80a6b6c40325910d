//! The page for people. It needs no build step, and loads nothing from other servers.

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;

use super::Admin;

const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

#[rustfmt::skip]
const FILES: [(&str, &str, &str); 6] = [
    ("/", "text/html; charset=utf-8", include_str!("../../page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("../../page/page.css")),
    ("/page.js", JAVASCRIPT, include_str!("../../page/page.js")),
    ("/chart.js", JAVASCRIPT, include_str!("../../page/chart.js")),
    ("/detail.js", JAVASCRIPT, include_str!("../../page/detail.js")),
    ("/format.js", JAVASCRIPT, include_str!("../../page/format.js")),
];

pub(super) fn files() -> Router<Admin> {
    let files = FILES.into_iter();
    files.fold(Router::new(), |router, (path, form, text)| {
        router.route(path, get(async move || ([(CONTENT_TYPE, form)], text)))
    })
}
