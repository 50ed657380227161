//! The HTTP server: health probes, Prometheus metrics, JSON status and the dashboard.
//!
//! It runs on the node's own thread, so a response from `/health` shows that this thread is making progress.
//!
//! - `connections`: connection limits and timeouts
//! - `status`: one node's status as JSON; `cluster_status`: the same for all nodes
//! - `members`: the member list; `key`: key inspection; `warnings`: recent log warnings
//! - `dashboard/`: the dashboard's static files

mod cluster_status;
mod connections;
mod key;
mod members;
mod status;
mod warnings;

use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ALLOW, AUTHORIZATION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue,
    WWW_AUTHENTICATE,
};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Method, Request, Response, StatusCode};

pub(crate) use self::cluster_status::answer_others;
use self::connections::serve;
use self::status::Question;
pub use self::warnings::LastWarnings;
use crate::metrics::prometheus;
use crate::{Config, Node, NodeError};

/// Serves HTTP on the first free address of the `http` setting until this thread exits. If a token is set, every route
/// that exposes node data requires it, except `/health` and `/ready`.
pub(crate) fn open(node: &Node, config: &Config) -> Result<(), NodeError> {
    let addrs = config.http_addrs()?;
    let Some((&addr, spare)) = addrs.split_first() else { return Ok(()) };
    let others = spare.last().map(|last| format!(", and the ports up to {} failed too", last.port()));
    let failed = |reason| NodeError::Http { addr, reason: format!("{reason}{}", others.as_deref().unwrap_or("")) };
    let listener = crate::server::tcp::listen_at_first(&addrs).map_err(failed)?;
    let at = listener.local_addr().map_err(failed)?;
    tracing::info!(node = %node.me().node, "serving the dashboard, /health, /ready, /metrics, /members and /stats at \
        http://{at}");
    tokio::task::spawn_local(serve(listener, Rc::new(Desk { node: node.clone(), token: config.http_token.clone() })));
    Ok(())
}

struct Desk {
    node: Node,
    token: Option<String>,
}

impl Desk {
    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return with(ALLOW, "GET, HEAD", text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported\n"));
        }
        let path = request.uri().path();
        match path {
            "/health" if self.node.stopped.borrow().is_some() => {
                return text(StatusCode::SERVICE_UNAVAILABLE, "stopped\n");
            }
            "/health" => return text(StatusCode::OK, "ok\n"),
            "/ready" if self.node.is_ready() => return text(StatusCode::OK, "ready\n"),
            "/ready" => {
                let why = self.node.shortfall().map(|shortfall| format!(": this node {shortfall}")).unwrap_or_default();
                return text(StatusCode::SERVICE_UNAVAILABLE, format!("joining{why}\n"));
            }
            // The static files contain no node data, so they need no token.
            "/" => return page("text/html; charset=utf-8", include_str!("dashboard/index.html")),
            "/page.css" => return page("text/css", include_str!("dashboard/page.css")),
            "/page.js" => return page(SCRIPT, include_str!("dashboard/page.js")),
            "/nodes.js" => return page(SCRIPT, include_str!("dashboard/nodes.js")),
            "/ring.js" => return page(SCRIPT, include_str!("dashboard/ring.js")),
            "/states.js" => return page(SCRIPT, include_str!("dashboard/states.js")),
            "/key.js" => return page(SCRIPT, include_str!("dashboard/key.js")),
            "/render.js" => return page(SCRIPT, include_str!("dashboard/render.js")),
            _ => {}
        }
        if let Err(refused) = self.check(request.headers()) {
            return refused;
        }
        if path == "/metrics" {
            return with_type("text/plain; version=0.0.4", prometheus::of(&self.node));
        }
        let target = request.uri().path_and_query().map_or(path, PathAndQuery::as_str);
        let of_all = target.strip_prefix("/all").filter(|rest| rest.starts_with('/'));
        match Question::parse(of_all.unwrap_or(target)) {
            Err(why) => text(StatusCode::BAD_REQUEST, why),
            Ok(None) => text(
                StatusCode::NOT_FOUND,
                "not found; the routes are /, /health, /ready, /metrics, /members, /stats, /overview and \
                 /key?name=KEY. Prefix the last four with /all to query all nodes, as in /all/stats\n",
            ),
            Ok(Some(question)) => match of_all {
                None => with_type(JSON, question.answer(&self.node)),
                Some(target) => self.ask_all(target).await,
            },
        }
    }

    async fn ask_all(&self, target: &str) -> Response<Full<Bytes>> {
        match cluster_status::ask(&self.node, target).await {
            Ok(told) => with_type(JSON, status::json(&told)),
            Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        }
    }

    /// Rejects unauthorized requests.
    fn check(&self, headers: &HeaderMap) -> Result<(), Response<Full<Bytes>>> {
        let Some(token) = &self.token else {
            return if headers.get(HOST).is_none_or(is_this_machine) {
                Ok(())
            } else {
                Err(text(
                    StatusCode::FORBIDDEN,
                    "without `http_token`, the Host header must be `localhost` or an IP address\n",
                ))
            };
        };
        if is_token(token, headers.get(AUTHORIZATION)) {
            return Ok(());
        }
        let words = "this route requires the header `Authorization: Bearer` with the node's `http_token`\n";
        Err(with(WWW_AUTHENTICATE, "Bearer realm=\"headcount\"", text(StatusCode::UNAUTHORIZED, words)))
    }
}

/// Guards against DNS rebinding. A foreign site can point its own host name at this machine and read responses through
/// a local browser, but it cannot change the name in the `Host` header.
fn is_this_machine(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

fn is_token(token: &str, given: Option<&HeaderValue>) -> bool {
    // A secret read from a file may end with a newline, which a header cannot contain.
    let token = token.trim_end();
    let given = given.and_then(|given| given.as_bytes().split_at_checked(BEARER.len()));
    let given = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case(BEARER)).map_or(&[][..], |(_, token)| token);
    // Compare all bytes, so that timing does not reveal the first mismatch.
    let differences = given.iter().zip(token.as_bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    !token.is_empty() && given.len() == token.len() && differences == 0
}

const BEARER: &[u8] = b"Bearer ";

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const SCRIPT: &str = "text/javascript";

fn text(status: StatusCode, words: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = with_type(TEXT, words);
    *response.status_mut() = status;
    response
}

/// Serves a dashboard file, with a content security policy that forbids external resources and scripts.
fn page(kind: &'static str, content: &'static str) -> Response<Full<Bytes>> {
    let rules = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
                 frame-ancestors 'none'";
    with(CONTENT_SECURITY_POLICY, rules, with_type(kind, content))
}

fn with_type(kind: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    with(CONTENT_TYPE, kind, Response::new(Full::new(body.into())))
}

fn with(header: HeaderName, value: &'static str, mut response: Response<Full<Bytes>>) -> Response<Full<Bytes>> {
    response.headers_mut().insert(header, HeaderValue::from_static(value));
    response
}
