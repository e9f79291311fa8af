//! The exporter's HTTP server: one request per connection, limited in size, time and number.

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::collections::VecDeque;
use std::future::ready;
use std::io;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

/// At this limit a new connection replaces the oldest, so idle clients cannot block a scrape.
const MAX_CONNECTIONS: usize = 128;
/// The limit for the request line and the headers. A body is never read.
const MAX_REQUEST_BYTES: usize = 32 * 1024;
/// The time from `accept` to the end of the response: Prometheus's default `scrape_timeout`.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(5);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves the text of `metrics` at `/metrics`. Returns only if it cannot start.
pub(super) fn serve(
    listener: std::net::TcpListener,
    metrics: impl Fn() -> String + Clone + Send + 'static,
) -> io::Result<!> {
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = TcpListener::from_std(listener)?;
        let mut connections = VecDeque::<JoinHandle<()>>::new();
        loop {
            let accepted = listener.accept().await;
            connections.retain(|connection| !connection.is_finished());
            // If `accept` failed, we may be out of descriptors, so close a connection then too.
            if (accepted.is_err() || connections.len() >= MAX_CONNECTIONS)
                && let Some(oldest) = connections.pop_front()
            {
                oldest.abort();
            }
            match accepted {
                Ok((stream, _)) => {
                    connections.push_back(tokio::spawn(answer(stream, metrics.clone())));
                    // Yield, so that this request is answered before a flood can evict it.
                    yield_now().await;
                }
                Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    })
}

async fn answer(stream: TcpStream, metrics: impl Fn() -> String) {
    let service =
        service_fn(move |request| ready(Ok::<_, !>(response(request.uri().path(), &metrics))));
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .max_buf_size(MAX_REQUEST_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    // Errors and timeouts are ignored, because they affect only this client.
    let _ = timeout(CONNECTION_TIMEOUT, connection).await;
}

fn response(path: &str, metrics: impl Fn() -> String) -> Response<String> {
    let (status, content_type, body) = match path {
        "/metrics" => (StatusCode::OK, OPEN_METRICS, metrics()),
        _ => (StatusCode::NOT_FOUND, "text/plain", "the metrics are at /metrics\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
