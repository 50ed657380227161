//! The handwritten plans from which the falsified histories are derived.

use crate::shared::plan::{self, ClientRequest, Fault, HandleKind, Plan, Settings, Step};

/// A plan that exercises every guarantee, with three nodes, the last of which crashes and restarts.
#[allow(clippy::too_many_lines)] // a list of steps
pub(super) fn plan() -> Plan {
    let settings = Settings {
        grace_ms: 4_000,
        ..Settings::default()
    };
    let mut builder = StepList(Vec::new());
    for (n, line) in [
        "SADD set a b",
        "SADD set c",
        "SREM set a",
        "HSET hash f 1 g 2",
        "HINCRBY hash f 4",
        "HSET hash g 3",
        "HDEL hash g",
        "SET text x",
        "SET text y",
        "INCRBY sum 3",
        "INCRBY sum 4",
        "RPUSH list p q",
        "LPUSH list o",
        "RPUSH list r",
        "SMEMBERS set",
        "GET text",
        "HGETALL hash",
        "LRANGE list 0 -1",
        "SCARD set",
        "DEL nothing",
        "SADD set z",
        "DEL gone",
    ]
    .iter()
    .enumerate()
    {
        builder.command(8_000 + 100 * n as u64, 0, 0, HandleKind::Shared, line);
    }
    builder.command(
        10_200,
        0,
        0,
        HandleKind::Shared,
        "SADD other c z nowhere-else",
    );
    builder.command(10_300, 0, 0, HandleKind::Shared, "SINTER other set");
    builder.command(10_500, 1, 1, HandleKind::Shared, "SREM set b");
    builder.command(10_600, 1, 1, HandleKind::Majority, "SADD set of-most");
    builder.command(10_700, 3, 2, HandleKind::All, "SADD set of-all");
    builder.command(8_000, 5, 2, HandleKind::Node, "SADD own mortal");
    builder.command(8_100, 5, 2, HandleKind::Session, "HSET fields f mortal");
    builder.command(8_200, 1, 1, HandleKind::Node, "SADD own alive");
    builder.command(8_300, 1, 1, HandleKind::Node, "HSET fields g alive");
    builder.command(8_400, 4, 1, HandleKind::Session, "SADD own brief");
    builder.request(9_400, 4, 1, ClientRequest::EndSession);
    builder.command(8_500, 4, 1, HandleKind::Session, "SADD own both");
    builder.command(8_600, 1, 1, HandleKind::Node, "SADD own both");
    for n in 0..4 {
        let (client, node) = (n % 2, n as usize % 2);
        builder.command(
            12_000 + 300 * u64::from(n),
            client,
            node,
            HandleKind::Atomic,
            "INCRBY tickets 1",
        );
        builder.command(
            12_100 + 300 * u64::from(n),
            client,
            node,
            HandleKind::Shared,
            &format!("GETSET swap s{n}"),
        );
        builder.command(
            12_200 + 300 * u64::from(n),
            client,
            node,
            HandleKind::Shared,
            "SET lock me NX",
        );
        builder.command(
            11_000 + 100 * u64::from(n),
            client,
            node,
            HandleKind::Shared,
            &format!("RPUSH queue e{n}"),
        );
    }
    builder.command(13_500, 0, 0, HandleKind::Shared, "GET tickets");
    builder.command(16_000, 1, 1, HandleKind::Shared, "GET tickets");
    builder.command(9_500, 0, 0, HandleKind::Shared, "DEL lock");
    builder.command(13_550, 0, 0, HandleKind::Shared, "GET lock");
    let cas =
        |expected: Option<&str>, new: &str, seconds: Option<i64>| ClientRequest::CompareAndSet {
            key: if seconds.is_some() {
                "lease"
            } else {
                "exchanged"
            }
            .to_owned(),
            expected: expected.map(str::to_owned),
            new: Some(new.to_owned()),
            seconds,
        };
    for n in 0..4 {
        builder.request(18_000 + 200 * n, 9, 0, cas(None, &format!("x{n}"), None));
    }
    builder.command(18_000, 10, 0, HandleKind::Shared, "SET lease mine NX EX 5");
    builder.request(20_000, 10, 0, cas(Some("mine"), "mine", Some(5)));
    builder.command(20_500, 10, 0, HandleKind::Shared, "GET lease");
    builder.command(
        24_000,
        11,
        1,
        HandleKind::Shared,
        "SET lease theirs NX EX 5",
    );
    builder.command(13_600, 0, 0, HandleKind::Shared, "LPOP queue");
    builder.command(13_700, 1, 1, HandleKind::Shared, "BLPOP queue more 1");
    for (n, line) in [
        "SADD mixed a",
        "SET mixed v",
        "DEL mixed",
        "HSET mixed f 1",
        "HINCRBY mixed f 2",
    ]
    .iter()
    .enumerate()
    {
        builder.command(
            9_050 + 300 * n as u64,
            n as u32 % 2,
            n % 2,
            HandleKind::Shared,
            line,
        );
    }
    builder.request(
        7_500,
        12,
        1,
        ClientRequest::Watch {
            key: "set".to_owned(),
        },
    );
    builder.request(
        7_500,
        13,
        0,
        ClientRequest::Follow {
            topic: "room".to_owned(),
        },
    );
    builder.request(
        8_000,
        14,
        1,
        ClientRequest::Track {
            topic: "room".to_owned(),
            meta: "stays".to_owned(),
        },
    );
    builder.request(
        8_500,
        15,
        1,
        ClientRequest::Track {
            topic: "room".to_owned(),
            meta: "leaves".to_owned(),
        },
    );
    builder.request(9_500, 15, 1, ClientRequest::Untrack);
    builder.request(
        8_500,
        16,
        2,
        ClientRequest::Track {
            topic: "room".to_owned(),
            meta: "dies".to_owned(),
        },
    );
    builder.command(9_000, 3, 2, HandleKind::Shared, "SETEX brief 5 v");
    builder.command(10_000, 1, 1, HandleKind::Shared, "GET brief");
    builder.command(14_900, 1, 1, HandleKind::Shared, "EXISTS brief");
    builder.command(15_000, 1, 1, HandleKind::Shared, "GET brief");
    builder.add_pops_and_expiries();
    builder.add_topics();
    builder.0.push(Step {
        at_ms: 26_000,
        event: plan::Event::Fault(Fault::Crash { node: 2 }),
    });
    builder.command(26_500, 0, 0, HandleKind::Shared, "SADD set after");
    builder.command(25_500, 0, 0, HandleKind::Atomic, "INCRBY spanning 2");
    builder.command(30_500, 1, 1, HandleKind::Atomic, "INCRBY spanning 3");
    builder.0.sort_by_key(|step| step.at_ms);
    Plan {
        scenario: "handwritten".to_owned(),
        seed: 7,
        nodes: 3,
        settings,
        storm_ms: 34_000,
        calm_ms: 90_000,
        steps: builder.0,
    }
}

/// A plan whose only fault is a graceful leave.
pub(super) fn leave_plan() -> Plan {
    let settings = Settings {
        grace_ms: 10_000,
        ..Settings::default()
    };
    let mut builder = StepList(Vec::new());
    builder.command(14_000, 0, 2, HandleKind::Shared, "SADD set a");
    builder.0.push(Step {
        at_ms: 15_000,
        event: plan::Event::Fault(Fault::Leave { node: 2 }),
    });
    let calm_ms = 36_000;
    Plan {
        scenario: "handwritten".to_owned(),
        seed: 7,
        nodes: 3,
        settings,
        storm_ms: 24_000,
        calm_ms,
        steps: builder.0,
    }
}

/// A builder for the steps of a plan.
pub(super) struct StepList(pub(super) Vec<Step>);

impl StepList {
    /// Adds subscriptions and messages.
    fn add_topics(&mut self) {
        self.request(
            14_000,
            6,
            1,
            ClientRequest::Subscribe {
                topic: "news".to_owned(),
            },
        );
        for n in 0..6 {
            self.command(
                15_000 + 100 * n,
                0,
                0,
                HandleKind::Shared,
                &format!("PUBLISH news m{n}"),
            );
        }
        self.request(
            14_000,
            21,
            1,
            ClientRequest::SubscribePattern {
                pattern: "ol*".to_owned(),
            },
        );
        self.command(16_700, 0, 0, HandleKind::Shared, "PUBLISH olds first");
        self.command(16_800, 0, 0, HandleKind::Shared, "PUBLISH olds second");
        self.request(16_500, 6, 1, ClientRequest::Dawdle);
        self.command(16_600, 0, 0, HandleKind::Shared, "PUBLISH news late");
        self.request(17_000, 6, 1, ClientRequest::Listen);
    }

    /// Adds blocking pops, and concurrent expiries of one key.
    fn add_pops_and_expiries(&mut self) {
        self.command(17_200, 7, 0, HandleKind::Shared, "BLPOP line 9");
        self.command(18_400, 8, 1, HandleKind::Shared, "BLPOP line 8");
        self.command(19_700, 1, 1, HandleKind::Shared, "RPUSH line first");
        self.command(20_000, 19, 0, HandleKind::Shared, "SADD mortal m");
        self.command(21_000, 19, 0, HandleKind::Shared, "EXPIRE mortal 5");
        self.command(21_000, 20, 1, HandleKind::Shared, "EXPIRE mortal 9");
        self.command(21_500, 19, 0, HandleKind::Shared, "TTL mortal");
        self.command(31_000, 20, 1, HandleKind::Shared, "EXISTS mortal");
        self.command(13_000, 17, 0, HandleKind::Shared, "BLPOP beside 9");
        self.command(14_000, 18, 1, HandleKind::Shared, "RPUSH beside it");
    }

    pub(super) fn request(&mut self, at_ms: u64, client: u32, node: usize, action: ClientRequest) {
        self.0.push(Step {
            at_ms,
            event: plan::Event::Ask {
                client,
                node,
                ask: action,
            },
        });
    }

    pub(super) fn command(
        &mut self,
        at_ms: u64,
        client: u32,
        node: usize,
        via: HandleKind,
        line: &str,
    ) {
        self.request(
            at_ms,
            client,
            node,
            ClientRequest::Command {
                via,
                words: line.to_owned(),
            },
        );
    }
}
