//! Game servers connect as Redis clients and own entries, which have a grace period, while their
//! nodes crash, leave, pause and are partitioned.

use crate::shared::generator::{Activity, FaultProfile, PlanBuilder, Workload};
use crate::shared::plan::{ClientRequest, FIRST_REDIS_CLIENT, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "game-servers",
    about: "Redis clients own ephemeral entries, under the random faults of a storm",
    nodes: 5,
    generate,
};

const SERVERS_PER_NODE: usize = 3;

fn generate(builder: &mut PlanBuilder) {
    FaultProfile::random(&mut builder.rng, builder.storm_ms).draw(builder);
    // Nodes and their own sessions write to the same keys, and get no grace period.
    Workload::of(1_500, &[(Activity::Owned, 3), (Activity::Watching, 1)]).draw(builder);
    for (number, at) in builder.moments(2_000, 200, 2_000).into_iter().enumerate() {
        let server = builder.rng.index(builder.nodes * SERVERS_PER_NODE);
        let client = FIRST_REDIS_CLIENT + server as u32;
        let node = server / SERVERS_PER_NODE;
        let key = builder.rng.below(3);
        let args = match builder.rng.below(8) {
            0 => {
                builder.ask(at, client, node, ClientRequest::EndSession);
                continue;
            }
            1..=5 => format!("SADD own:set:{key} {client}.{number}"),
            _ => format!("HSET own:hash:{key} f{client} {client}.{number}"),
        };
        builder.command(at, client, node, HandleKind::Session, args);
    }
}
