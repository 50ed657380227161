//! Watchers of a roster. A player who has quit during a partition is not announced afterwards, and one
//! who has stayed is listed again within 10 s.
//!
//! A player who quits after the heal may still be announced, because no node can know of a removal that
//! is in flight. Each quit is therefore a step of the script, and not a timer that could fire late.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use super::case::{NODES, ms};
use super::script::{BEGIN, Script, check};
use crate::inspect::secs;

const PLAYERS: usize = 60;

/// The limit for catching up, and the time to notice the heal.
const LISTED_WITHIN: Duration = ms(11_000);

type Names = Rc<RefCell<BTreeSet<String>>>;

pub(super) fn plan(script: &mut Script) {
    if !script.case.is_partition() {
        return;
    }
    let (mut residents, quitters) = (BTreeSet::new(), Names::default());
    for (number, node) in (0..PLAYERS).zip(NODES.into_iter().cycle()) {
        let player = format!("player-{number} of {node}");
        let (heal, quits) = (script.heal(), script.rng.index(3) > 0);
        let arrives_at = match script.rng.index(2) {
            0 => Duration::ZERO,
            _ => script.time_in(BEGIN..heal.saturating_sub(secs(1))),
        };
        let quits_at = script.time_in(arrives_at.max(BEGIN) + ms(500)..heal);
        if quits {
            plan_visit(script, node, player, arrives_at..quits_at, &quitters);
        } else {
            residents.insert(player.clone());
            script.spawn_at(arrives_at, node, async move |node| {
                let _guard = node.roster("online").track(&player, &()).await.unwrap();
                std::future::pending::<()>().await;
            });
        }
    }
    let heal = script.heal();
    for node in NODES {
        for (when, quits_at) in [
            ("before", heal.saturating_sub(ms(1))),
            ("after", heal + ms(100)),
        ] {
            let player = format!("player of {node} who quits just {when} the heal");
            plan_visit(script, node, player, Duration::ZERO..quits_at, &quitters);
        }
        plan_watcher(script, node, residents.clone(), Rc::clone(&quitters));
    }
}

/// Adds the player to `quitters` when it quits, unless the outage has ended by then.
fn plan_visit(
    script: &mut Script,
    name: &'static str,
    player: String,
    visit: Range<Duration>,
    quitters: &Names,
) {
    let guard = Rc::new(Cell::new(None));
    let (slot, key) = (Rc::clone(&guard), player.clone());
    script.spawn_at(visit.start, name, async move |node| {
        slot.set(Some(node.roster("online").track(&key, &()).await.unwrap()));
    });
    let quitters = (visit.end < script.heal()).then(|| Rc::clone(quitters));
    script.at(visit.end, move |world| {
        world.on(name, async move |_| {
            drop(guard.take().expect("the player has arrived"));
            if let Some(quitters) = quitters {
                quitters.borrow_mut().insert(player);
            }
        });
    });
}

fn plan_watcher(
    script: &mut Script,
    name: &'static str,
    residents: BTreeSet<String>,
    quitters: Names,
) {
    let listed = Names::default();
    let seen = Rc::clone(&listed);
    // A link that survives a brief outage may deliver a whole visit before its node is Down.
    let hides_all = script.case.length() > secs(10);
    script.spawn_at(Duration::ZERO, name, async move |node| {
        let mut updates = node.roster::<()>("online").watch().await.unwrap();
        let mut ever_gone = BTreeSet::new();
        while let Some(update) = updates.recv().await {
            for player in update.arrived {
                let is_ghost = quitters.borrow().contains(&player)
                    && (hides_all || ever_gone.contains(&player));
                check(!is_ghost, "a player who has quit arrives", || {
                    format!("{player} on {name}")
                });
                seen.borrow_mut().insert(player);
            }
            for player in update.gone {
                seen.borrow_mut().remove(&player);
                ever_gone.insert(player);
            }
        }
    });
    script.at(script.heal() + LISTED_WITHIN, move |_| {
        let listed = listed.borrow();
        check(*listed == residents, "a watcher's list is wrong", || {
            let wrong: Vec<_> = listed.symmetric_difference(&residents).collect();
            format!("{wrong:?} on {name}")
        });
    });
}
