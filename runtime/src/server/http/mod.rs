//! The HTTP server: health probes, Prometheus metrics, JSON status and the dashboard.
//!
//! It runs on the node's own thread, so a response from `/health` shows that this thread is making
//! progress.
//!
//! - `connections`: connection limits and timeouts
//! - `status`: one node's status as JSON; `cluster_status`: the same for all nodes
//! - `members`: the member list; `key_preview`: key inspection; `warnings`: recent log warnings
//! - `players`: the tracked sessions
//! - `dashboard/`: the dashboard's static files

mod cluster_status;
mod connections;
mod key_preview;
mod members;
mod players;
mod status;
mod warnings;

use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use headcount_presence::internal::Condition;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ALLOW, AUTHORIZATION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderMap, HeaderName,
    HeaderValue, WWW_AUTHENTICATE,
};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Method, Request, Response, StatusCode};

pub(crate) use self::cluster_status::serve_peers;
use self::connections::serve;
use self::players::Players;
use self::status::StatusQuery;
pub use self::warnings::LastWarnings;
use crate::doctor::service::diagnose;
use crate::metrics::prometheus;
use crate::{Config, Node, NodeError};

/// Serves HTTP on the first free address of the `http` setting until this thread exits. If a token
/// is set, every route that exposes node data requires it, except `/health` and `/ready`.
pub(crate) fn start(node: &Node, config: &Config) -> Result<(), NodeError> {
    let addrs = config.http_addrs()?;
    let Some((&addr, spare)) = addrs.split_first() else {
        return Ok(());
    };
    let others = spare
        .last()
        .map(|last| format!(", and the ports up to {} failed too", last.port()));
    let to_error = |reason| NodeError::Http {
        addr,
        reason: format!("{reason}{}", others.as_deref().unwrap_or("")),
    };
    let listener = headcount_cluster::platform::tcp::bind_first_free(&addrs).map_err(to_error)?;
    let local_addr = listener.local_addr().map_err(to_error)?;
    tracing::info!(node = %node.me().node, "serving the dashboard, /health, /ready, /metrics, /members and /stats at \
        http://{local_addr}");
    tokio::task::spawn_local(serve(
        listener,
        Rc::new(HttpHandler {
            node: node.clone(),
            token: config.http_token.clone(),
            players: Players::start(node),
        }),
    ));
    Ok(())
}

struct HttpHandler {
    node: Node,
    token: Option<String>,
    players: Players,
}

impl HttpHandler {
    async fn handle(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return with_header(
                ALLOW,
                "GET, HEAD",
                text_response(
                    StatusCode::METHOD_NOT_ALLOWED,
                    "only GET and HEAD are supported\n",
                ),
            );
        }
        let path = request.uri().path();
        match path {
            "/health" if self.node.stopped.borrow().is_some() => {
                return text_response(StatusCode::SERVICE_UNAVAILABLE, "stopped\n");
            }
            "/health" => return text_response(StatusCode::OK, "ok\n"),
            "/ready" => return self.readiness(),
            // The static files contain no node data, so they need no token.
            "/" => {
                return static_file(
                    "text/html; charset=utf-8",
                    include_str!("dashboard/index.html"),
                );
            }
            "/page.css" => return static_file("text/css", include_str!("dashboard/page.css")),
            "/page.js" => return static_file(JAVASCRIPT, include_str!("dashboard/page.js")),
            "/doctor.js" => return static_file(JAVASCRIPT, include_str!("dashboard/doctor.js")),
            "/nodes.js" => return static_file(JAVASCRIPT, include_str!("dashboard/nodes.js")),
            "/latency.js" => return static_file(JAVASCRIPT, include_str!("dashboard/latency.js")),
            "/ring.js" => return static_file(JAVASCRIPT, include_str!("dashboard/ring.js")),
            "/states.js" => return static_file(JAVASCRIPT, include_str!("dashboard/states.js")),
            "/key.js" => return static_file(JAVASCRIPT, include_str!("dashboard/key.js")),
            "/players.js" => return static_file(JAVASCRIPT, include_str!("dashboard/players.js")),
            "/chart.js" => return static_file(JAVASCRIPT, include_str!("dashboard/chart.js")),
            "/sessions.js" => {
                return static_file(JAVASCRIPT, include_str!("dashboard/sessions.js"));
            }
            "/render.js" => return static_file(JAVASCRIPT, include_str!("dashboard/render.js")),
            _ => {}
        }
        if let Err(rejection) = self.authorize(request.headers()) {
            return rejection;
        }
        if path == "/metrics" {
            return typed_response("text/plain; version=0.0.4", prometheus::render(&self.node));
        }
        if path == "/doctor" {
            return typed_response(JSON, diagnose(&self.node).await);
        }
        if let Some(response) = self.players.handle(request.uri()).await {
            return response;
        }
        let target = request
            .uri()
            .path_and_query()
            .map_or(path, PathAndQuery::as_str);
        let cluster_target = target
            .strip_prefix("/all")
            .filter(|rest| rest.starts_with('/'));
        match StatusQuery::parse(cluster_target.unwrap_or(target)) {
            Err(reason) => text_response(StatusCode::BAD_REQUEST, reason),
            Ok(None) => text_response(
                StatusCode::NOT_FOUND,
                "not found; the routes are /, /health, /ready, /metrics, /doctor, /players, \
                 /players/topic?name=TOPIC, /players/find?name=PLAYER, /members, /stats, /overview \
                 and /key?name=KEY. Prefix the last four with /all to query all nodes, \
                 as in /all/stats\n",
            ),
            Ok(Some(query)) => match cluster_target {
                None => typed_response(JSON, query.execute(&self.node)),
                Some(target) => self.query_all(target).await,
            },
        }
    }

    fn readiness(&self) -> Response<Full<Bytes>> {
        let health = self.node.health();
        let text = match (health.readiness_problem(), self.node.startup_wait()) {
            (None, _) => "ready\n".to_owned(),
            (Some(_), Some(wait)) => format!("joining: this node {wait}. {}.\n", wait.remedy()),
            (Some(Condition::Joining), None) => "joining\n".to_owned(),
            (Some(condition), None) => {
                format!("{}: {}\n", condition.name(), condition.description())
            }
        };
        text_response(
            if health.is_ready() {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            },
            text,
        )
    }

    async fn query_all(&self, target: &str) -> Response<Full<Bytes>> {
        match cluster_status::query_all(&self.node, target).await {
            Ok(results) => typed_response(JSON, status::to_json(&results)),
            Err(error) => text_response(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        }
    }

    /// Rejects unauthorized requests.
    fn authorize(&self, headers: &HeaderMap) -> Result<(), Response<Full<Bytes>>> {
        let Some(token) = &self.token else {
            return if headers.get(HOST).is_none_or(is_allowed_host) {
                Ok(())
            } else {
                Err(text_response(
                    StatusCode::FORBIDDEN,
                    "without `http_token`, the Host header must be `localhost` or an IP address\n",
                ))
            };
        };
        if has_valid_token(token, headers.get(AUTHORIZATION)) {
            return Ok(());
        }
        let message =
            "this route requires the header `Authorization: Bearer` with the node's `http_token`\n";
        Err(with_header(
            WWW_AUTHENTICATE,
            "Bearer realm=\"headcount\"",
            text_response(StatusCode::UNAUTHORIZED, message),
        ))
    }
}

/// Guards against DNS rebinding. A foreign site can point its own host name at this machine and
/// read responses through a local browser, but it cannot change the name in the `Host` header.
fn is_allowed_host(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else {
        return false;
    };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

fn has_valid_token(token: &str, given: Option<&HeaderValue>) -> bool {
    // A secret read from a file may end with a newline, which a header cannot contain.
    let token = token.trim_end();
    let given = given.and_then(|given| given.as_bytes().split_at_checked(BEARER.len()));
    let given = given
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case(BEARER))
        .map_or(&[][..], |(_, token)| token);
    // Compare all bytes, so that timing does not reveal the first mismatch.
    let differences = given
        .iter()
        .zip(token.as_bytes())
        .fold(0, |all, (a, b)| all | (a ^ b));
    !token.is_empty() && given.len() == token.len() && differences == 0
}

const BEARER: &[u8] = b"Bearer ";

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const JAVASCRIPT: &str = "text/javascript";

fn text_response(status: StatusCode, message: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = typed_response(TEXT, message);
    *response.status_mut() = status;
    response
}

/// Serves a dashboard file, with a content security policy that forbids external resources and
/// scripts.
fn static_file(content_type: &'static str, content: &'static str) -> Response<Full<Bytes>> {
    let policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                  img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    with_header(
        CONTENT_SECURITY_POLICY,
        policy,
        typed_response(content_type, content),
    )
}

fn typed_response(content_type: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    with_header(
        CONTENT_TYPE,
        content_type,
        Response::new(Full::new(body.into())),
    )
}

fn with_header(
    header: HeaderName,
    value: &'static str,
    mut response: Response<Full<Bytes>>,
) -> Response<Full<Bytes>> {
    response
        .headers_mut()
        .insert(header, HeaderValue::from_static(value));
    response
}
