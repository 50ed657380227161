//! A Socket.IO test server whose clients choose which `socketioxide` call it makes. It covers the
//! calls that reach other servers. `play` tests a cluster of three.

use std::error::Error;
use std::time::Duration;

use futures::StreamExt as _;
use headcount::{Bytes, HeadcountAdapter, Node};
use serde::Deserialize;
use serde_json::{Value, json};
use socketioxide::SocketIo;
use socketioxide::adapter::Emitter;
use socketioxide::extract::{AckSender, Data, TryData};
use socketioxide::handler::ConnectHandler as _;
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

type Adapter = HeadcountAdapter<Emitter>;
type Io = SocketIo<Adapter>;
type Socket = socketioxide::extract::SocketRef<Adapter>;

/// A call and its target sockets: all of them, or those in some rooms.
#[derive(Deserialize)]
struct Call {
    act: Action,
    #[serde(default)]
    to: Vec<String>,
    #[serde(default)]
    except: Vec<String>,
    /// Whether to call from the socket, which excludes it from the targets, or from the server.
    #[serde(default)]
    as_socket: bool,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Emit(Value),
    EmitBinary(Vec<u8>),
    EmitWithAck(Value),
    Join(String),
    Leave(String),
    Disconnect,
    Rooms,
    FetchSockets,
    /// Adds the socket with this id, on any server, to a room, and returns its rooms.
    JoinOne(String, String),
    DeleteNamespace(String),
    AddNamespace(String),
}

/// Takes three arguments: the client port, the node's listen address and the seeds.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let [port, listen, seeds] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err(
            "expected three arguments: a port, the node's listen address, and the seeds".into(),
        );
    };
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).await?;
    let node = Node::builder(format!("calls-{port}"))
        .save_on_leave(false) // each run starts empty
        .listen(listen)
        .seeds(seeds.split(','))
        .start()
        .await?;
    node.ready().await?;
    let (layer, io) = SocketIo::builder()
        .with_adapter::<Adapter>(node.socketio())
        .build_layer();
    add_namespace(&io, "/".to_owned());
    add_namespace(&io, "/side".to_owned());
    println!("open");
    Ok(axum::serve(listener, axum::Router::new().layer(layer)).await?)
}

fn add_namespace(io: &Io, path: String) {
    let server = io.clone();
    let on_connect = async move |socket: Socket| {
        socket.on(
            "join",
            async |socket: Socket, Data(room): Data<String>, done: AckSender<Adapter>| {
                socket.join(room);
                let _ = done.send(&()); // the client may have disconnected
            },
        );
        socket.on(
            "call",
            async move |socket: Socket, Data(call): Data<Call>, done: AckSender<Adapter>| {
                let outcome = match execute(&server, &socket, call).await {
                    Ok(result) => json!({ "ok": result }),
                    Err(error) => json!({ "error": error.to_string() }),
                };
                let _ = done.send(&outcome);
            },
        );
    };
    io.ns(path, on_connect.with(admit));
}

/// Rejects some clients, but only after they have joined a room.
async fn admit(socket: Socket, TryData(auth): TryData<Value>) -> Result<(), &'static str> {
    socket.join("waiting");
    if auth.is_ok_and(|auth| auth["secret"] == "wrong") {
        return Err("refused");
    }
    socket.leave("waiting");
    Ok(())
}

async fn execute(io: &Io, socket: &Socket, call: Call) -> Result<Value, Box<dyn Error>> {
    let Call {
        act,
        to,
        except,
        as_socket,
        timeout_ms,
    } = call;
    let mut targets = if as_socket {
        socket.broadcast()
    } else {
        io.of(socket.ns())
            .ok_or("this namespace has been deleted")?
            .broadcast()
    };
    if !to.is_empty() {
        targets = targets.to(to);
    }
    if !except.is_empty() {
        targets = targets.except(except);
    }
    if let Some(timeout) = timeout_ms {
        targets = targets.timeout(Duration::from_millis(timeout));
    }
    match act {
        Action::Emit(value) => targets.emit("said", &value).await?,
        Action::EmitBinary(bytes) => targets.emit("said", &Bytes::from(bytes)).await?,
        Action::EmitWithAck(value) => {
            let acks = targets.emit_with_ack::<_, Value>("asked", &value).await?;
            let acks = acks.map(|(id, ack)| {
                (
                    id.to_string(),
                    ack.unwrap_or_else(|error| json!(error.to_string())),
                )
            });
            return Ok(json!(acks.collect::<Vec<_>>().await));
        }
        Action::Join(room) => targets.join(room).await?,
        Action::Leave(room) => targets.leave(room).await?,
        Action::Disconnect => targets.disconnect().await?,
        Action::Rooms => return Ok(json!(targets.rooms().await?)),
        Action::FetchSockets => {
            let sockets = targets.fetch_sockets().await?;
            return Ok(json!(
                sockets
                    .iter()
                    .map(|socket| socket.data().id.to_string())
                    .collect::<Vec<_>>()
            ));
        }
        Action::JoinOne(id, room) => {
            let sockets = targets.fetch_sockets().await?;
            let one = sockets
                .iter()
                .find(|socket| socket.data().id.to_string() == id)
                .ok_or("no such socket")?;
            one.join(room).await?;
            return Ok(json!(one.rooms().await?));
        }
        Action::DeleteNamespace(path) => io.delete_ns(path),
        Action::AddNamespace(path) => add_namespace(io, path),
    }
    Ok(Value::Null)
}
