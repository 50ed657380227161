//! Unknown fields: those of a snapshot that this host's type does not read, because a later build of
//! the game has added them.
//!
//! Invariant: a restore drops no field. The host writes each into its own snapshots, below the same
//! path of names, while that path exists. An element of a list has no such path, so a snapshot with
//! an unknown field there is unreadable, and passes to a host that knows the field.
//!
//! `serde` reports no ignored field inside `flatten` or a tagged enum. So the candidates are the fields
//! that encoding the decoded value does not reproduce. Those include aliases, and fields that are read
//! but not written. A candidate is unknown only if it can hold nonsense without changing the result.
//!
//! Values stay text, which keeps large integers and the order of maps.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// What a candidate holds in a trial. No usual type accepts it.
const NONSENSE: &str = r#"[[{"\u0000":[null]}],"\u0000"]"#;

/// How many names are tried one by one. With more, the others count as unknown.
const MAX_TRIALS: usize = 64;

type Object<'a> = IndexMap<String, &'a RawValue>;

/// The fields that one JSON object lacks, and the same for the values inside it.
#[derive(Debug, Default)]
pub(crate) struct UnknownFields(Option<Box<Fields>>);

#[derive(Debug, Default)]
struct Fields {
    own: Vec<(String, Box<RawValue>)>,
    nested: BTreeMap<Step, Self>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Name(String),
    Index(usize),
}

/// Why a snapshot cannot be restored without a loss.
#[derive(Debug, thiserror::Error)]
pub(super) enum FieldError {
    #[error(
        "it has the field {0:?} inside a list, which this build of the game does not know. Start \
         a host that knows it, or raise `Hosted::SNAPSHOT_VERSION` to remove the field"
    )]
    InList(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

impl UnknownFields {
    /// Compares a snapshot's JSON with the value that was decoded from it.
    pub(super) fn find<T: Serialize + DeserializeOwned>(
        stored: &str,
        decoded: &T,
    ) -> Result<Self, FieldError> {
        let known = serde_json::to_string(decoded)?;
        let mut fields = Fields::missing(stored, &known)?;
        let mut names = BTreeSet::new();
        fields.collect_names(&mut names);
        let is_ignored = |is_tried: &dyn Fn(&str) -> bool| {
            let trial = fields.write(stored, &|name, value| {
                if is_tried(name) { NONSENSE } else { value }
            });
            let trial = trial.and_then(|it| serde_json::from_str::<T>(&it));
            let reencoded = trial.and_then(|it| serde_json::to_string(&it));
            // The order of a hash map's entries varies, but not their size.
            reencoded.is_ok_and(|it| it.len() == known.len())
        };
        if names.is_empty() {
            return Ok(Self::default());
        }
        if !is_ignored(&|_| true) {
            let tried = names.into_iter().take(MAX_TRIALS);
            let read = tried.filter(|name| !is_ignored(&|it| it == name));
            fields.remove_names(&read.collect());
        }
        match fields.first_in_list(false) {
            Some(name) => Err(FieldError::InList(name.to_owned())),
            None => Ok(Self((!fields.is_empty()).then(|| Box::new(fields)))),
        }
    }

    /// Adds the fields to an actor's JSON, and forgets those whose object is gone.
    pub(super) fn merge_into(&mut self, json: Vec<u8>) -> Vec<u8> {
        let (Some(fields), Ok(text)) = (&mut self.0, str::from_utf8(&json)) else {
            return json;
        };
        fields.retain_reachable(text);
        (fields.write(text, &|_, value| value)).map_or(json, String::into_bytes)
    }
}

impl Fields {
    /// The fields that `stored` has and `known` lacks.
    fn missing(stored: &str, known: &str) -> serde_json::Result<Self> {
        let mut fields = Self::default();
        if stored == known {
            return Ok(fields);
        }
        match (stored.as_bytes().first(), known.as_bytes().first()) {
            (Some(b'{'), Some(b'{')) => {
                let known: Object<'_> = serde_json::from_str(known)?;
                for (name, value) in serde_json::from_str::<Object<'_>>(stored)? {
                    match known.get(&name) {
                        Some(known) => fields.compare(Step::Name(name), value, known)?,
                        None => fields.own.push((name, value.to_owned())),
                    }
                }
            }
            (Some(b'['), Some(b'[')) => {
                let stored: Vec<&RawValue> = serde_json::from_str(stored)?;
                let known: Vec<&RawValue> = serde_json::from_str(known)?;
                for (index, (value, known)) in stored.into_iter().zip(known).enumerate() {
                    fields.compare(Step::Index(index), value, known)?;
                }
            }
            _ => {}
        }
        Ok(fields)
    }

    fn compare(
        &mut self,
        step: Step,
        stored: &RawValue,
        known: &RawValue,
    ) -> serde_json::Result<()> {
        let fields = Self::missing(stored.get(), known.get())?;
        if !fields.is_empty() {
            self.nested.insert(step, fields);
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.own.is_empty() && self.nested.is_empty()
    }

    fn collect_names(&self, names: &mut BTreeSet<String>) {
        names.extend(self.own.iter().map(|(name, _)| name.clone()));
        self.nested.values().for_each(|it| it.collect_names(names));
    }

    fn remove_names(&mut self, names: &BTreeSet<String>) {
        self.own.retain(|(name, _)| !names.contains(name));
        self.nested.retain(|_, fields| {
            fields.remove_names(names);
            !fields.is_empty()
        });
    }

    fn first_in_list(&self, is_in_list: bool) -> Option<&str> {
        let own = self.own.first().filter(|_| is_in_list);
        own.map(|(name, _)| name.as_str()).or_else(|| {
            self.nested.iter().find_map(|(step, fields)| {
                fields.first_in_list(is_in_list || matches!(step, Step::Index(_)))
            })
        })
    }

    /// Forgets the fields that have no object in this JSON, or whose name the actor now uses.
    fn retain_reachable(&mut self, json: &str) {
        let Ok(object) = serde_json::from_str::<Object<'_>>(json) else {
            return *self = Self::default();
        };
        self.own.retain(|(name, _)| !object.contains_key(name));
        self.nested.retain(|step, fields| {
            let value = match step {
                Step::Name(name) => object.get(name),
                Step::Index(_) => None,
            };
            fields.retain_reachable(value.map_or("null", |it| it.get()));
            !fields.is_empty()
        });
    }

    /// Returns JSON in which each field has the text that `text_of` chooses, given its name and value.
    fn write<'a>(
        &'a self,
        json: &str,
        text_of: &dyn Fn(&str, &'a str) -> &'a str,
    ) -> serde_json::Result<String> {
        if self.is_empty() {
            return Ok(json.to_owned());
        }
        let rewrite = |step, value: &mut Box<RawValue>| -> serde_json::Result<()> {
            if let Some(fields) = self.nested.get(&step) {
                *value = RawValue::from_string(fields.write(value.get(), text_of)?)?;
            }
            Ok(())
        };
        if json.starts_with('[') {
            let mut list: Vec<Box<RawValue>> = serde_json::from_str(json)?;
            for (index, value) in list.iter_mut().enumerate() {
                rewrite(Step::Index(index), value)?;
            }
            return serde_json::to_string(&list);
        }
        let mut object: IndexMap<String, Box<RawValue>> = serde_json::from_str(json)?;
        for (name, value) in &mut object {
            rewrite(Step::Name(name.clone()), value)?;
        }
        for (name, value) in &self.own {
            let text = text_of(name, value.get()).to_owned();
            object.insert(name.clone(), RawValue::from_string(text)?);
        }
        serde_json::to_string(&object)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Guild {
        #[serde(alias = "coins")]
        gold: u128,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        members: BTreeMap<String, Member>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        applicants: Vec<Member>,
        #[serde(skip_serializing_if = "Option::is_none")]
        phase: Option<Phase>,
        /// A program converts this once, in `begin`.
        #[serde(skip_serializing)]
        silver: u64,
    }

    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Member {
        #[serde(flatten)]
        stats: Stats,
    }

    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Stats {
        level: u8,
    }

    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Phase {
        Raid { boss: u8 },
    }

    fn restore(stored: &str) -> Result<(Guild, UnknownFields), FieldError> {
        let guild = serde_json::from_str(stored)?;
        let unknown = UnknownFields::find(stored, &guild)?;
        Ok((guild, unknown))
    }

    fn save(guild: &Guild, unknown: &mut UnknownFields) -> String {
        String::from_utf8(unknown.merge_into(serde_json::to_vec(guild).unwrap())).unwrap()
    }

    #[test]
    fn fields_survive_at_any_depth_with_their_exact_text() {
        for stored in [
            r#"{"gold":340282366920938463463374607431768211455,"pets":[1e400,{"z":1,"a":2}]}"#,
            r#"{"gold":1,"members":{"a\"n":{"level":2,"streak":3},"bob":{"level":4}}}"#,
            r#"{"gold":1,"phase":{"type":"Raid","boss":2,"hard":true},"pets":null}"#,
        ] {
            let (guild, mut unknown) = restore(stored).unwrap();
            assert_eq!(save(&guild, &mut unknown), stored);
        }
    }

    #[test]
    fn fields_that_are_read_but_not_written_do_not_return() {
        let stored = r#"{"coins":1,"silver":9,"applicants":[],"phase":null,"pets":2}"#;
        let (guild, mut unknown) = restore(stored).unwrap();
        assert_eq!(guild.silver, 9);
        assert_eq!(save(&guild, &mut unknown), r#"{"gold":1,"pets":2}"#);
    }

    #[test]
    fn a_field_is_forgotten_with_its_object() {
        let stored = r#"{"gold":0,"members":{"ann":{"level":2,"streak":3}}}"#;
        let (mut guild, mut unknown) = restore(stored).unwrap();
        guild.members.clear();
        assert_eq!(save(&guild, &mut unknown), r#"{"gold":0}"#);
        guild.members.insert("ann".into(), Member::default());
        assert!(!save(&guild, &mut unknown).contains("streak"));
    }

    #[test]
    fn an_unknown_field_inside_a_list_makes_a_snapshot_unreadable() {
        let error = restore(r#"{"applicants":[{"level":1},{"level":2,"streak":3}]}"#).unwrap_err();
        assert!(matches!(error, FieldError::InList(name) if name == "streak"));
        restore(r#"{"applicants":[{"level":1}],"pets":[{"name":"Rex"}]}"#).unwrap();
    }

    #[test]
    fn the_order_of_hash_maps_and_sets_shows_no_unknown_field() {
        #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
        enum Item {
            Sword { damage: u8 },
            Shield { armour: u8 },
        }
        type Bags = HashMap<u8, std::collections::HashSet<Item>>;

        let bag = |n| {
            (
                n,
                [Item::Sword { damage: n }, Item::Shield { armour: n }].into(),
            )
        };
        let stored = serde_json::to_string(&(0..50).map(bag).collect::<Bags>()).unwrap();
        let bags: Bags = serde_json::from_str(&stored).unwrap();
        assert!(UnknownFields::find(&stored, &bags).unwrap().0.is_none());
    }
}
