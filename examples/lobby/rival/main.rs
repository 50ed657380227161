//! The example `lobby` without headcount, written with the crate `redis`: the rival in the benchmark
//! `players`. It serves the same page, and takes the Redis URL from `REDIS_URL`.
//!
//! It does less than the example, which favours it: a crashed server's players stay listed, a lost
//! message is not reported, and it does not reconnect to Redis.

mod hub;
mod player;

use std::process::ExitCode;

use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use headcount_examples::launcher;

use self::hub::Hub;

#[tokio::main]
async fn main() -> ExitCode {
    let hint = "Open two of the pages.";
    launcher::run("redis_lobby", hint, async |listener, _, _| {
        let url = std::env::var("REDIS_URL").map_err(|_| "set REDIS_URL to a Redis' URL")?;
        let client = redis::Client::open(format!("{url}?protocol=resp3"))?;
        println!("http://{}", listener.local_addr()?);
        let server = HttpServer::new(move || {
            let client = client.clone();
            let page = async || web::Html::new(include_str!("../page.html"));
            App::new()
                .data_factory(move || Hub::connect(client.clone()))
                .route("/", web::get().to(page))
                .route("/socket", web::get().to(connect))
        });
        let server = server.shutdown_timeout(0).listen(listener.into_std()?)?;
        Ok(server.run().await?)
    })
    .await
}

async fn connect(
    request: HttpRequest,
    body: web::Payload,
    join: web::Query<player::Join>,
    hub: web::Data<Hub>,
) -> actix_web::Result<HttpResponse> {
    if !player::is_name(&join.room) || !player::is_name(&join.name) {
        let reason = "choose a room and a name of 1 to 24 characters each";
        return Ok(HttpResponse::BadRequest().body(reason));
    }
    let (response, socket, frames) = actix_ws::handle(&request, body)?;
    actix::spawn(async move {
        if let Err(error) = player::serve(&hub, &join, socket, frames).await {
            eprintln!("a player was disconnected: {error}");
        }
    });
    Ok(response)
}
