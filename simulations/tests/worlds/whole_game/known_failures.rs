//! The plans of seeds that fail. They are saved, because a change of the generator would hide them.

use headcount_simulations::plan::FaultPlan;

use super::setup::Setup;

#[test]
#[ignore = "it fails: the restored actor's alarm never rings"]
fn an_alarm_rings_after_its_host_has_crashed_in_a_partition() {
    let plan = FaultPlan::from_json(include_str!("91034.json")).unwrap();
    super::play(Setup::new(plan.seed), &plan).unwrap();
}
