//! Evaluation of the alerting rules on scrapes of real nodes, in simulated time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::redis_cluster::Server;

pub(super) const RULES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../examples/deploy/alerts.yaml"
);

const SCRAPE_SECONDS: usize = 15;

pub(super) type Scrape = BTreeMap<String, f64>;

/// The scrapes of several nodes over time.
#[derive(Default)]
pub(super) struct Recording(Vec<Scrape>);

impl Recording {
    /// Scrapes the running nodes once, and repeats the result for this long.
    pub(super) fn hold(&mut self, seconds: usize, running: &[&Server]) {
        let mut all = Scrape::new();
        for server in running {
            let instance = &server.node.plan.name;
            for (series, value) in scrape(server) {
                let (name, labels) = series.split_once('{').unwrap_or((&series, "}"));
                all.insert(format!("{name}{{instance={instance:?},{labels}"), value);
            }
        }
        self.0
            .extend(std::iter::repeat_n(all, seconds / SCRAPE_SECONDS));
    }

    /// The alerts that have fired at any time.
    pub(super) fn fired(&self) -> BTreeSet<String> {
        let names: BTreeSet<&String> = self.0.iter().flat_map(Scrape::keys).collect();
        let series = names.into_iter().map(|name| {
            let sample = |it: &Scrape| it.get(name).map_or("stale".to_owned(), f64::to_string);
            let values: Vec<_> = self.0.iter().map(sample).collect();
            json!({ "series": name, "values": values.join(" ") })
        });
        evaluate(&series.collect(), SCRAPE_SECONDS, self.0.len() - 1)
    }
}

pub(super) fn scrape(server: &Server) -> Scrape {
    let text = server.get("/metrics").1;
    let samples = text
        .lines()
        .filter(|it| it.starts_with("headcount_"))
        .filter_map(|it| it.rsplit_once(' '));
    samples
        .map(|(series, value)| (series.to_owned(), value.parse().unwrap()))
        .collect()
}

/// The alerts that fire if two scrapes, taken as a minute apart, are extended to twenty minutes: a
/// gauge keeps its value, and a counter its rate.
pub(super) fn firing(before: &Scrape, after: &Scrape) -> BTreeSet<String> {
    let series = after
        .iter()
        .filter(|it| it.1.is_finite())
        .map(|(series, value)| {
            let is_counter = series.contains("_total") || series.contains("_bucket");
            let earlier = before.get(series).filter(|_| is_counter).unwrap_or(value);
            json!({ "series": series, "values": format!("{value}+{}x20", value - earlier) })
        });
    evaluate(&series.collect(), 60, 20)
}

/// Whether the alert is [`firing`].
pub(super) fn fires(alert: &str, before: &Scrape, after: &Scrape) -> bool {
    firing(before, after).contains(alert)
}

/// Returns the names of the alerts, without their prefix. `promtool` is told to expect none, and so
/// prints them.
fn evaluate(series: &Value, step_seconds: usize, steps: usize) -> BTreeSet<String> {
    let query = r#"group by (alertname) (last_over_time(ALERTS{alertstate="firing"}[1d]))"#;
    let [interval, end] = [1, steps].map(|count| format!("{}s", count * step_seconds));
    let case = json!({
        "interval": interval,
        "input_series": series,
        "promql_expr_test": [{ "expr": query, "eval_time": end, "exp_samples": [] }],
    });
    let suite = json!({ "rule_files": [RULES], "evaluation_interval": interval, "tests": [case] });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, suite.to_string()).unwrap();
    let output = Command::new("promtool")
        .args(["test", "rules"])
        .arg(file.path())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let names = text.split("{alertname=\"Headcount").skip(1);
    let names: BTreeSet<_> = names
        .map(|it| it.split_once('"').unwrap().0.to_owned())
        .collect();
    assert_eq!(output.status.success(), names.is_empty(), "{text}");
    names
}
