//! Plans of version 1. `0.1.5/double-sale.json` is a shrunk failure of the shop below, and
//! `0.1.5/every-fault.json` has one step of each kind.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::{HomeRequires, Presence};
use headcount_simulations::net::{TcpListener, TcpStream, UdpSocket};
use headcount_simulations::plan::FaultPlan;
use headcount_simulations::{
    Client, Exploration, Server, ServerResult, Simulation, reached, with_state,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::fixtures::read;

async fn serve(server: Server) -> ServerResult {
    server.node().ready().await?;
    let listener = TcpListener::bind("0.0.0.0:4000").await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let presence = server.presence();
        tokio::spawn(async move {
            let item = stream.read_u32().await.ok()?;
            let is_sold = presence.set_nx(format!("item:{item}"), "sold").await.ok()?;
            stream.write_u8(is_sold.into()).await.ok()
        });
    }
}

type Buyers = BTreeMap<u32, Vec<String>>;

async fn shop(client: Client) -> ServerResult {
    for item in (0..).take_while(|_| client.is_running()) {
        let buy = async {
            let mut stream = TcpStream::connect(client.any_server(4000)).await?;
            stream.write_u32(item).await?;
            stream.read_u8().await
        };
        if let Ok(Ok(1)) = timeout(Duration::from_secs(2), buy).await {
            tracing::info!("bought item {item}");
            reached("a sale");
            with_state(|buyers: &mut Buyers| {
                buyers.entry(item).or_default().push(client.name().into());
            });
        }
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

fn exploration(home_requires: HomeRequires) -> Exploration {
    let simulation = Simulation::new(0).nodes(3).configure(|config| {
        config.home_requires = home_requires;
        config.set_cluster_size(3);
        config.data_dir = Some("data".into()); // a simulated disk
    });
    simulation
        .node(serve)
        .clients(3, shop)
        .explore()
        .always("an item is sold once", |_world| {
            with_state(|buyers: &mut Buyers| {
                for (item, names) in buyers {
                    assert!(names.len() == 1, "{names:?} have bought item {item}");
                }
            });
        })
        .at_end("no sale is lost", |world| {
            for item in with_state(|buyers: &mut Buyers| buyers.clone()).into_keys() {
                let sale = world.read(world.running()[0], async |it| {
                    it.get(format!("item:{item}")).await
                });
                assert!(sale.unwrap().is_some(), "item {item} is for sale again");
            }
        })
        .sometimes("a sale")
}

#[test]
fn a_saved_failure_replays_and_its_fix_passes() {
    exploration(HomeRequires::Majority).replay(&read("0.1.5/double-sale.json"));

    // Shrinking has ended the partition just after the first double sale, whose time may shift.
    let mut plan = FaultPlan::from_json(&read("0.1.5/double-sale.json")).unwrap();
    plan.storm_ms += 60_000;
    let failure = exploration(HomeRequires::Any)
        .try_replay(&plan.to_json())
        .unwrap_err();
    assert!(
        failure.to_string().contains("have bought item"),
        "{failure}"
    );
    assert_eq!(failure.plan, Some(plan));
}

#[test]
fn each_kind_of_saved_step_is_read_whole() {
    let saved: serde_json::Value = serde_json::from_str(&read("0.1.5/every-fault.json")).unwrap();
    let plan = FaultPlan::from_json(&read("0.1.5/every-fault.json")).unwrap();
    let times: Vec<_> = saved["steps"]
        .as_array()
        .unwrap()
        .iter()
        .map(|step| step[0].as_u64().unwrap())
        .collect();
    assert_eq!(
        plan.steps
            .iter()
            .map(|(at_ms, _)| *at_ms)
            .collect::<Vec<_>>(),
        times
    );
    assert_eq!([plan.seed, plan.storm_ms], [0, 40_000]);
    assert_eq!(FaultPlan::from_json(&plan.to_json()), Ok(plan));
}

#[test]
fn a_udp_server_handles_the_shutdown_signal_of_a_deploy() {
    let simulation = Simulation::new(0).nodes(2).shutdown_timeout(Duration::from_secs(20)).node(async |server| {
        let socket = UdpSocket::bind("0.0.0.0:4000").await?;
        let mut shutdown = std::pin::pin!(server.shutdown_signal());
        let mut byte = [0];
        loop {
            tokio::select! {
                () = &mut shutdown => break,
                received = socket.recv_from(&mut byte) => socket.send_to(&byte, received?.1).await?,
            };
        }
        with_state(|stopped: &mut Vec<String>| stopped.push(server.name().into()));
        server.node().clone().leave().await;
        Ok(())
    });
    let exploration = simulation
        .clients(1, async |client| {
            let socket = UdpSocket::bind("0.0.0.0:0").await?;
            while client.is_running() {
                socket.send_to(&[7], client.any_server(4000)).await?;
                if let Ok(Ok(_)) = timeout(Duration::from_secs(1), socket.recv_from(&mut [0])).await
                {
                    reached("an echo");
                }
                sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        })
        .explore()
        .sometimes("an echo")
        .at_end("each server has had the signal", |_| {
            with_state(|stopped: &mut Vec<String>| assert_eq!(stopped, &["n0", "n1"]));
        });
    exploration.replay(
        r#"{"version": 1, "seed": 1, "storm_ms": 15000, "steps": [[5000, "rolling_deploy"]]}"#,
    );
}
