//! The server under random faults, with WebSocket clients in place of browsers. Run it with
//! `cargo test -p headcount-examples --example game`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::{Client, Server, ServerResult, Simulation, reached};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, Deserialize)]
struct Sky {
    star: u64,
    points: BTreeMap<String, u64>,
}

#[test]
fn no_star_gives_two_points() {
    let simulation = Simulation::new(0)
        .tick(Duration::from_millis(20))
        .configure(|config| {
            config.set_cluster_size(3);
            config.data_dir = Some("data".into());
        });
    simulation
        .node(server)
        .clients(3, player)
        .player_networks(true)
        .explore()
        .duration(Duration::from_secs(20))
        .sometimes("a point")
        .sometimes("a reconnect")
        .at_end("no star gives two points", |world| {
            let name = world.running()[0];
            let node = world.node(name);
            let state = world.read(name, async |_| crate::stars::game_state(&node, "sky").await);
            let sky = Sky::deserialize(state.unwrap()).unwrap();
            assert!(sky.points.values().sum::<u64>() <= sky.star, "{sky:?}");
        })
        .run(0..4);
}

async fn server(server: Server) -> ServerResult {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    let shutdown = async {
        server.shutdown_signal().await;
        Ok(())
    };
    crate::serve(server.node().clone(), listener, shutdown)
        .await
        .map_err(|error| error as _)
}

async fn player(client: Client) -> ServerResult {
    while let Err(error) = play(&client).await {
        tracing::info!("reconnecting: {error}");
        reached("a reconnect");
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

async fn play(client: &Client) -> ServerResult {
    let address = client.any_server(80);
    let stream = timeout(TIMEOUT, TcpStream::connect(address)).await??;
    let url = format!("ws://{address}/play?room=sky&name={}", client.name());
    let (mut socket, _) = timeout(TIMEOUT, tokio_tungstenite::client_async(url, stream)).await??;
    while client.is_running() {
        let message = timeout(TIMEOUT, socket.next()).await?.ok_or("closed")??;
        let update: Value = serde_json::from_slice(&message.into_data()).unwrap_or_default();
        if let Ok(sky) = Sky::deserialize(&update["sky"]) {
            if sky.points.contains_key(client.name()) {
                reached("a point");
            }
            sleep(Duration::from_millis(200)).await;
            socket
                .send(json!({ "take": sky.star }).to_string().into())
                .await?;
        }
    }
    Ok(())
}
