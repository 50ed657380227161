//! Addresses as other clients write them: their options are refused, and no error shows a password.

use headcount::Presence as _;
use headcount::config::{Config, Layers};

#[cfg(feature = "cli")]
use crate::cli::Cli;
use crate::redis_server::{Server, builder};

/// Addresses with the password `sesame`, or one that contains it. Nothing listens on their port.
fn with_passwords() -> Vec<String> {
    let address = format!("127.0.0.1:{}", crate::ports::free_port());
    vec![
        format!("redis://:sesame@{address}"),
        format!("redis://:{}@{address}", "sesame".repeat(40)),
        format!("redis://:sesame#\"sesame@{address}"),
        format!("redis://{address}?password=sesame"),
        format!("redis://{address}?password=a@sesame"),
        format!("redis://{address}?password=a&sesame=b&sesame"),
        format!("redis://{address}?protocol=3;password=sesame"),
        format!("redis://{address},password=sesame"),
        format!("tcp://{address}?auth=sesame"),
        format!("{address},password=sesame,ssl=False"),
        format!("{address},Password=a@sesame"),
        format!("user:sesame@{address}"),
        "unix:///nowhere/redis.sock?pass=sesame".to_owned(),
    ]
}

#[tokio::test]
async fn no_connection_error_shows_a_password() {
    for address in with_passwords() {
        for options in [
            builder().url(&address),
            builder().host(&address, 1),
            builder().sentinel("game", [&address]),
        ] {
            let shown = format!("{options:?} {:?}", options.clone().connect().await);
            assert!(
                shown.contains("Err") && !shown.contains("sesame"),
                "{shown}"
            );
        }
    }
    // The environment splits a list at commas, so a password can take the place of a host.
    for options in [
        builder().url("redis://127.0.0.1,password=sesame"),
        builder().sentinel("game", ["password=sesame"]),
    ] {
        let error = options.connect().await.unwrap_err().to_string();
        assert!(!error.contains("sesame"), "{error}");
    }
}

#[test]
fn no_setting_shows_a_password() {
    let keys = "backend redis.host redis.port redis.unix_socket redis.database redis.tls \
                redis.sentinels redis.root_certificates redis.tls_server_name";
    for address in with_passwords() {
        for key in keys.split(' ') {
            for value in [format!("{address:?}"), format!("[{address:?}]")] {
                let layers = Layers::new().text("h.toml", &format!("{key} = {value}"));
                let config = layers.and_then(Layers::finish);
                let options = config.as_ref().map(|it| it.redis_options_at("redis://"));
                let shown = format!("{config:?} {options:?}");
                assert!(!shown.contains("sesame"), "{key} = {value}: {shown}");
            }
        }
        let seeds = Layers::new().text("h.toml", &format!("seeds = [{address:?}]"));
        if let Err(error) = seeds.and_then(Layers::finish) {
            assert!(!error.to_string().contains("sesame"), "{error}");
        }
    }
    let mut config = Config::default();
    config.redis.client_key = Some("-----BEGIN PRIVATE KEY-----\nsesame".into());
    let shown = format!("{config:?} {:?}", config.redis_options_at("redis://"));
    assert!(!shown.contains("sesame"), "{shown}");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_repeats_an_unknown_login_command_does_not_reveal_the_password() {
    let server = Server::start_with(&["--rename-command", "HELLO", ""]).await;
    let url = format!("redis://:sesame@127.0.0.1:{}?protocol=3", server.port);
    let connected = builder().url(url).connect().await;
    let error = connected.unwrap_err().to_string();
    assert!(
        error.contains("protocol=3") && !error.contains("sesame"),
        "{error}"
    );
}

#[cfg(feature = "cli")]
#[tokio::test]
async fn the_cli_does_not_repeat_a_password_from_its_arguments() {
    let url = "redis://:sesame@127.0.0.1:1";
    for args in [
        &["doctor", url][..],
        &["ask", url, "PING"],
        &["node", url],
        &["node", &format!("--seeds={url}")],
    ] {
        let log = Cli::start(args, &[]).logs("127.0.0.1:1").await;
        assert!(!log.contains("sesame"), "{log}");
    }
}

#[tokio::test]
async fn each_option_of_another_client_is_refused_with_the_form_that_works() {
    let address = format!("127.0.0.1:{}", crate::ports::free_port());
    let url = |rest: &str| builder().url(format!("redis://{address}{rest}"));
    let sentinel = |rest: &str| builder().sentinel("game", [format!("{address}{rest}")]);
    for (options, advice) in vec![
        (url("?db=3"), "redis://host:port/NUMBER"),
        (
            url("?protocol=2&ssl=true"),
            "number 2 is not supported; write rediss://",
        ),
        (url("?tls=false"), "redis://host:port for none"),
        (url("?password=sesame"), ":password@"),
        (url("?sesame=1"), "remove it"),
        (url("?protocol=2&protocol=3"), "repeats"),
        (url("#sesame"), "follow a `#`"),
        (
            builder().url(format!("rediss://{address}#insecure")),
            "always verified",
        ),
        (
            builder().url(format!("redis://sesame@{address}")),
            "redis://:password@",
        ),
        (builder().url("unix:///nowhere?pass=a&sesame=b"), "%26"),
        (
            builder().url("unix:///nowhere?password=sesame"),
            "pass=password",
        ),
        (sentinel("?ssl=true"), "rediss://"),
        (sentinel("?password=sesame"), ":password@"),
        (
            builder().sentinel("game", [format!("redis://{address}/2")]),
            "no databases",
        ),
        (
            builder().sentinel("game", [format!("rediss://{address}?tls=false")]),
            "for none",
        ),
        (
            builder().sentinel("game", [format!("sesame@{address}")]),
            "no password",
        ),
    ] {
        let error = options.connect().await.unwrap_err().to_string();
        assert!(
            error.contains(advice) && !error.contains("sesame"),
            "{advice}: {error}"
        );
    }
}

#[cfg(feature = "cli")]
#[tokio::test]
async fn each_command_refuses_an_option_and_a_setting_that_it_would_drop() {
    let url = format!("redis://:sesame@127.0.0.1:{}", crate::ports::free_port());
    let with_option = format!("{url}?ssl=true");
    for command in [
        &["node", "--backend"][..],
        &["import", "--dry-run"],
        &["export"],
    ] {
        let run = |url, variables| Cli::start(&[command, &[url]].concat(), variables);
        for log in [
            run(&with_option, &[]).logs("write rediss://").await,
            run(&url, &[("HEADCOUNT_REDIS_DATABASE", "1")])
                .logs("`redis.database`")
                .await,
        ] {
            assert!(log.contains("error") && !log.contains("sesame"), "{log}");
        }
    }
}

#[tokio::test]
async fn quotation_marks_around_an_address_are_named_as_the_cause() {
    for (open, close) in [("\"", "\""), (" '", "'"), ("\u{201c}", "\u{201d}")] {
        let url = format!("{open}redis://:sesame@127.0.0.1:1{close}");
        let sentinel = format!("{open}127.0.0.1:1{close}");
        let setting = Layers::new().text("h.toml", &format!("backend = '''{url} '''"));
        for error in [
            format!("{:?}", builder().url(&url).connect().await),
            format!("{:?}", builder().sentinel("a", [sentinel]).connect().await),
            setting.and_then(Layers::finish).unwrap_err().to_string(),
        ] {
            assert!(error.contains("quotation marks"), "{error}");
            assert!(!error.contains("sesame"), "{error}");
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn spaces_around_a_url_are_ignored() {
    let server = Server::start().await;
    let url = format!("redis://127.0.0.1:{}", server.port);
    let setting = Layers::new().text("h.toml", &format!("backend = ' {url} '"));
    let config = setting.unwrap().finish().unwrap();
    assert_eq!(config.redis.url.as_ref(), Some(&url));
    let presence = builder().url(format!(" {url} ")).connect().await.unwrap();
    assert_eq!(presence.incr("n").await, Ok(1));
}
