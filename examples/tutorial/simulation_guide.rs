//! The example of `docs/start/simulation.md` passes, and with `Any` fails as the guide says.

#[test]
fn the_guide_s_shop_passes() {
    include!(concat!(env!("OUT_DIR"), "/guide_majority.rs"));
}

#[test]
fn the_guide_s_shop_fails_with_any() {
    let outcome = std::panic::catch_unwind(|| include!(concat!(env!("OUT_DIR"), "/guide_any.rs")));
    let report = outcome.unwrap_err().downcast::<String>().unwrap();
    println!("{report}");
    let guide = include_str!("../../docs/start/simulation.md");
    // Times and names shift with each change to a protocol.
    for expected in [
        " faults:",
        "the property \"an item is sold once\" does not hold",
        "have bought item",
        "are partitioned from each other",
        "log    bought item",
        "replay: ",
        "(for DEBUG lines, also set HEADCOUNT_SIMULATION_DEBUG",
    ] {
        assert!(
            guide.contains(expected) && report.contains(expected),
            "{expected}"
        );
    }
}
