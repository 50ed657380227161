//! Each setting of a Redis takes effect, or stops the start.

use headcount::backend::redis::{RedisBuilder, RedisClients};
use headcount::config::{Config, Layers};
use headcount::{AnyNode, Node, NodeBuilder, Presence as _};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use crate::ports::free_port;
use crate::redis_server::{Server, builder, with_long_timers};

fn config(text: &str) -> Config {
    let layers = Layers::new().text("h.toml", &text.replace("; ", "\n"));
    layers.unwrap().finish().unwrap()
}

fn options(text: &str) -> RedisBuilder {
    with_long_timers(config(text).redis_options().unwrap().unwrap())
}

#[tokio::test]
async fn a_setting_that_cannot_take_effect_stops_the_start() {
    let address = format!("127.0.0.1:{}", free_port());
    let url = format!("backend = 'redis://ann:sesame@{address}'");
    let described = "backend = 'redis'";
    let cluster = "listen = '127.0.0.1:0'";
    let sentinels = format!("redis.sentinels = ['{address}']");
    for (backend, setting, key) in [
        (&*url, "redis.host = '127.0.0.1'", "redis.host"),
        (&url, "redis.port = 1", "redis.port"),
        (&url, "redis.unix_socket = 'socket'", "redis.unix_socket"),
        (&url, &sentinels, "redis.sentinels"),
        (&url, "redis.primary_name = 'game'", "redis.primary_name"),
        (&url, "redis.database = 1", "redis.database"),
        (&url, "redis.user = 'bob'", "redis.user"),
        (&url, "redis.password = 'sesame 2'", "redis.password"),
        (&url, "http = '127.0.0.1:0'", "http"),
        (&url, "resp.listen = '127.0.0.1:0'", "resp.listen"),
        (&url, "data_dir = 'data'", "data_dir"),
        (
            described,
            "redis.unix_socket = 'socket'; redis.port = 1",
            "redis.port",
        ),
        (
            described,
            &format!("{sentinels}; redis.host = '127.0.0.1'"),
            "redis.host",
        ),
        (
            described,
            "redis.port = 1; redis.primary_name = 'game'",
            "redis.primary_name",
        ),
        (cluster, "redis.host = '127.0.0.1'", "redis.host"),
        (cluster, "redis.password = 'sesame'", "redis.password"),
        (cluster, "redis.tls = true", "redis.tls"),
        (cluster, &sentinels, "redis.sentinels"),
    ] {
        let started = AnyNode::start(config(&format!("{backend}; {setting}"))).await;
        let error = started.unwrap_err().to_string();
        assert!(
            error.contains(&format!("setting `{key}`")) && !error.contains("sesame"),
            "{setting}: {error}"
        );
    }
}

#[tokio::test]
async fn a_builder_refuses_what_it_would_drop() {
    let url = format!("redis://127.0.0.1:{}", free_port());
    let client = redis::Client::open(&*url).unwrap();
    let clients = RedisClients {
        publish: client.clone(),
        subscribe: client.clone(),
        data: client,
    };
    for (options, advice) in [
        (
            builder().unix_socket("socket").tls(true),
            "no TLS on a Unix socket",
        ),
        (
            builder().url(url.replace("redis", "rediss")).tls(false),
            "`tls` is false",
        ),
        (
            builder().url(&url).root_certificates("").tls(false),
            "`tls` is false",
        ),
        (builder().url(&url).user("ann"), "a user but no password"),
        (
            builder().tls(true).clients(clients),
            "configure the clients",
        ),
    ] {
        let error = options.connect().await.unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
    for (node, advice) in [
        (
            NodeBuilder::from(config("redis.tls = true")).redis(&*url),
            "`redis.*`",
        ),
        (
            NodeBuilder::from(config("backend = 'redis'")).redis(&*url),
            "`backend`",
        ),
        (
            Node::builder("a").redis(builder().url(&url).name("b")),
            "`RedisBuilder::name`",
        ),
    ] {
        let error = node.start().await.unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
async fn tls_beside_a_url_encrypts_the_connection_of_a_node_and_of_an_import() {
    for is_backend in [true, false] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://:sesame@{}", listener.local_addr().unwrap());
        let options = if is_backend {
            options(&format!("backend = '{url}'; redis.tls = true"))
        } else {
            with_long_timers(config("redis.tls = true").redis_options_at(&url).unwrap())
        };
        let (_, first_byte) = tokio::join!(options.connect(), async {
            listener.accept().await.unwrap().0.read_u8().await.unwrap()
        });
        assert_eq!(first_byte, 0x16, "it begins with a TLS handshake");
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_login_beside_a_url_completes_that_of_the_url() {
    let (server, _) = Server::with_minimal_acl().await;
    server
        .other(&[
            "ACL", "SETUSER", "default", "-incr", "-incrby", "-eval", "-evalsha",
        ])
        .await;
    let both = "redis.user = 'headcount'; redis.password = 'PASSWORD'; redis.database = 2";
    for (login, settings) in [
        ("headcount@", "redis.password = 'PASSWORD'"),
        (":PASSWORD@", "redis.user = 'headcount'"),
        (":@", both),
        ("headcount:PASSWORD@", both),
        (
            "headcount:PASSWORD@",
            "redis.user = ''; redis.password = ''",
        ),
    ] {
        let url = format!("redis://{login}127.0.0.1:{}/2", server.port);
        let for_import = with_long_timers(config(settings).redis_options_at(&url).unwrap());
        for options in [
            options(&format!("backend = '{url}'; {settings}")),
            for_import,
        ] {
            options.connect().await.unwrap().incr("n").await.unwrap();
        }
    }
}

#[test]
fn an_import_does_not_get_the_password_of_another_redis() {
    let config = config("backend = 'rediss://127.0.0.1:1'; redis.password = 'sesame'");
    let error = config.redis_options_at("redis://127.0.0.1:2").unwrap_err();
    assert!(
        error.to_string().contains("belongs to `backend`"),
        "{error}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_empty_password_means_none() {
    let server = Server::start().await;
    let address = format!("127.0.0.1:{}", server.port);
    for options in [
        server.options().user("").password(""),
        builder().url(format!("redis://default:@{address}")),
        options(&format!(
            "backend = 'redis://{address}'; redis.password = ''"
        )),
        builder().url(format!("unix://{}?pass=", server.socket().display())),
    ] {
        options.connect().await.unwrap();
    }
}
