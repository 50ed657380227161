//! Rule registry: maps the names of a game's matchmaking rules to its functions.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::grouping::{Lineup, Rule};
use crate::actors::Hosted;

/// The matchmaking rules that a pool can select by name; see [`Hosted::rules`].
pub struct Rules(BTreeMap<&'static str, Arc<Rule>>);

impl Rules {
    pub(crate) fn for_actor<A: Hosted>() -> Self {
        let mut rules = Self(BTreeMap::new());
        A::rules(&mut rules);
        rules
    }

    /// Registers a rule, which returns whether the tickets of a lineup may play together.
    ///
    /// The matchmaker calls it after each ticket that it adds, so a lineup that is not
    /// [full](Lineup::is_full) must be accepted if more tickets could make it valid. Write upper
    /// limits, which reject a hopeless lineup early. The rule must treat all teams alike, and
    /// return within microseconds.
    ///
    /// The search is exhaustive for up to ten tickets in one or two teams. In a longer queue, it
    /// can miss a lineup that needs much backtracking, as with a condition that is checked only
    /// when the lineup is full.
    ///
    /// A faulty rule affects only its own pool. If it panics, the tickets that caused the panic
    /// fail with `Invalid`. If it is slow, a pass ends after 3 s with the matches found so far. If
    /// it hangs for 5 s, the pool's tickets fail until it returns or its node restarts.
    ///
    /// # Panics
    /// If another rule is already registered under this name.
    ///
    /// # Examples
    /// ```
    /// use headcount::actors::Rules;
    ///
    /// fn rules(rules: &mut Rules) {
    ///     rules.add("one-healer-in-five", |lineup| {
    ///         lineup.teams().iter().all(|team| {
    ///             let healers = team.iter().filter(|it| it.attributes["role"] == "healer").count();
    ///             healers <= 1 && team.len() - healers <= 4
    ///         })
    ///     });
    /// }
    /// ```
    #[track_caller]
    pub fn add(
        &mut self,
        name: &'static str,
        rule: impl Fn(&Lineup<'_>) -> bool + Send + Sync + 'static,
    ) -> &mut Self {
        let earlier = self.0.insert(name, Arc::new(rule));
        assert!(earlier.is_none(), "two rules are registered as {name:?}");
        self
    }

    pub(super) fn get(&self, name: &str) -> Option<Arc<Rule>> {
        self.0.get(name).cloned()
    }
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}
