//! The task of a backup node: it serves the requests for copies, and sweeps those that are no
//! longer needed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_presence::types::reserved_keys::{GET_COPY_REQUEST, PUT_COPY_REQUEST};
use headcount_rpc::{IncomingRequest, envelope};

use super::pointer::Pointer;
use crate::copies::record::{CopyId, Record};
use crate::copies::store::reply;
use crate::services::NodeServices;

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How many copies are checked before the task yields.
const SWEEP_BATCH: usize = 256;

/// With a data file that is further behind, the file may still have a pointer to a copy.
const MAX_DISK_LAG: Duration = Duration::from_secs(2);

/// How long a leaving node waits for the hosts to replace it, and how often it checks.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Makes this node a possible backup node.
pub fn start(services: &Arc<NodeServices>) {
    let leaving = services.hosts.token();
    let node = &services.threads.node;
    let services = Arc::clone(services);
    node.spawn(async move || {
        let mut getting = None;
        let serve_and_sweep = async {
            getting = services.serve(GET_COPY_REQUEST, handle_get).await;
            // A sweep needs the cluster's pointers.
            if services.wait_until_ready().await {
                let _putting = services.serve(PUT_COPY_REQUEST, handle_put).await;
                loop {
                    sleep(SWEEP_INTERVAL).await;
                    sweep(&services).await;
                }
            }
        };
        services.leaving.run_until_cancelled(serve_and_sweep).await;
        let replaced = async {
            for id in services.copies.ids(true) {
                while is_named(&services, &id) {
                    sleep(LEAVE_POLL_INTERVAL).await;
                }
            }
        };
        let _ = timeout(LEAVE_TIMEOUT, replaced).await;
        drop(leaving);
        std::future::pending::<()>().await;
    });
}

fn handle_put(services: &NodeServices, request: IncomingRequest) {
    let decoded = envelope::decode(&request.value).ok();
    let Some((needs_sync, Some(records))) =
        decoded.map(|(needs_sync, records)| (needs_sync, Record::decode_all(&records)))
    else {
        return reply(request.responder, &Err("invalid request".to_owned()));
    };
    let max_bytes = services
        .store
        .read(|view| (view.limits().max_memory_bytes).saturating_sub(view.memory_bytes()));
    (services.copies).put(records, max_bytes, needs_sync, request.responder);
}

fn handle_get(services: &NodeServices, request: IncomingRequest) {
    // Dropping the responder reports an error.
    if let Some([wanted]) = Record::decode_all(&request.value).as_deref() {
        let stored = services.copies.get(&wanted.id);
        let encoded = stored.map_or_else(Bytes::new, |record| record.encode().into());
        request.responder.reply(encoded);
    }
}

async fn sweep(services: &NodeServices) {
    let store = &services.store;
    // A missing data file may have a pointer that had not reached this node's.
    let ids = services.copies.ids(!services.is_missing_files());
    for batch in ids.chunks(SWEEP_BATCH) {
        if store.disk_lag() > MAX_DISK_LAG {
            return;
        }
        for id in batch {
            services.copies.sweep(id, is_named(services, id));
        }
        tokio::task::yield_now().await;
    }
}

/// Whether a pointer names this node for a copy.
fn is_named(services: &NodeServices, id: &CopyId) -> bool {
    let fields = services.store.hgetall(&id.key).unwrap_or_default();
    let mut pointers = (fields.into_iter()).filter_map(|(_, value)| Pointer::parse(&value));
    pointers.any(|it| it.epoch == id.epoch && it.nodes.iter().any(|(node, _)| *node == services.me))
}
