//! A lobby in actix-web: a room list, who is here, seats, friends with their status, and chat.
//!
//! `cargo run -p headcount-examples --example lobby` starts it on three processes. With
//! `HEADCOUNT_BACKEND=redis://127.0.0.1:6379` in the environment, the same servers use that Redis.

mod player;
#[cfg(test)]
mod simulation;

use std::process::ExitCode;
use std::time::Duration;

use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use headcount::AnyNode;
use headcount::config::Layers;
use headcount_examples::launcher;

/// How long after their reconnect window players count as offline.
const OFFLINE_AFTER: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    let hint = "Open two of the pages, and then reload one, or kill its process.";
    launcher::run("lobby", hint, async |listener, listen, seeds| {
        let window = reconnect_window()?;
        let mut config = Layers::new().environment(std::env::vars_os())?.finish()?;
        // Nodes on Redis have no use for the launcher's addresses.
        if config.redis.url.is_none() {
            (config.listen, config.seeds) = (listen, seeds);
            config.save_on_leave = false; // each run starts empty
        }
        let node = AnyNode::start(config).await?;
        println!("http://{}", listener.local_addr()?);
        node.ready().await?;
        let shared = web::Data::new(node.clone());
        let server = HttpServer::new(move || {
            let page = async || web::Html::new(include_str!("page.html"));
            App::new()
                .app_data(shared.clone())
                .app_data(web::Data::new(window))
                .route("/", web::get().to(page))
                .route("/socket", web::get().to(connect))
        });
        let server = server.shutdown_timeout(0).listen(listener.into_std()?)?;
        tokio::select! {
            outcome = server.run() => outcome?, // until Ctrl-C or SIGTERM
            Err(error) = player::record_logouts(&node, OFFLINE_AFTER) => return Err(error),
            reason = node.stopped() => return Err(reason.to_string().into()),
        }
        Ok(node.leave().await?)
    })
    .await
}

/// A player who returns within this time, as after a reload or a crash, keeps their seat. It must exceed
/// the time that all players of a server need to reconnect.
fn reconnect_window() -> Result<Duration, &'static str> {
    let seconds = std::env::var("WINDOW_SECONDS").map_or(Ok(10), |it| it.parse());
    let seconds = seconds.map_err(|_| "set WINDOW_SECONDS to a whole number")?;
    Ok(Duration::from_secs(seconds))
}

async fn connect(
    request: HttpRequest,
    body: web::Payload,
    join: web::Query<player::Join>,
    node: web::Data<AnyNode>,
    window: web::Data<Duration>,
) -> actix_web::Result<HttpResponse> {
    if !player::is_name(&join.room) || !player::is_name(&join.name) {
        let reason = "choose a room and a name of 1 to 24 characters each";
        return Ok(HttpResponse::BadRequest().body(reason));
    }
    let (response, mut socket, frames) = actix_ws::handle(&request, body)?;
    actix::spawn(async move {
        if let Err(error) = player::serve(&node, **window, &join, &mut socket, frames).await {
            eprintln!("a player was disconnected: {error}");
        }
        socket.close(None).await
    });
    Ok(response)
}
