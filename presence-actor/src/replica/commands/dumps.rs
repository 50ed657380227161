//! Reading and writing whole keys, for `COPY`, `RENAME`, backups, imports and exports.
//!
//! A dump is written as new shared entries. No earlier deletion has observed those, so a node that
//! returns with one cannot remove them.

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::format::dot::{Owner, Tag};
use crate::format::dump::{Contents, KeyDump, Loaded, StreamDump};
use crate::format::term_origin;
use crate::replica::Replica;
use crate::replica::store::containers::register::Register;
use crate::types::error::Result;
use crate::types::reply::Type;
use crate::types::score::Score;

impl Replica {
    /// The shared entries of a key, or `None` if it has none. It also works on a closed replica.
    pub fn dump(&self, key: &[u8], now: WallMs) -> Option<KeyDump> {
        let mut dump = self.dump_entries(key, now, |tag| tag.owner.is_shared())?;
        match &mut dump.contents {
            Contents::Set(members) => members.sort_unstable(),
            Contents::Hash(fields) | Contents::SortedSet(fields) => fields.sort_unstable(),
            Contents::String(_) | Contents::List(_) | Contents::Stream(_) => {}
        }
        Some(dump)
    }

    /// Dumps the selected entries of a key. Members and fields are in no particular order.
    pub(super) fn dump_entries(
        &self,
        key: &[u8],
        now: WallMs,
        is_selected: impl Fn(&Tag) -> bool + Copy,
    ) -> Option<KeyDump> {
        let (state, key_type) = self.lookup(key, now)?;
        let value_of = |register: &Register| {
            Some(Blob::from(
                &*register.view_of(&self.origins, is_selected)?.as_bytes(),
            ))
        };
        let contents = match key_type {
            Type::String => Contents::String(value_of(state.string())?),
            Type::Set => {
                let members = state.set()?.entries.iter();
                let members = members.filter(|(_, tags)| tags.iter().any(is_selected));
                Contents::Set(non_empty(members.map(|(member, _)| member.clone()))?)
            }
            Type::Hash => {
                let fields = state.hash()?.registers.iter();
                let fields =
                    non_empty(fields.filter_map(|(name, it)| Some((name.clone(), value_of(it)?))))?;
                // Hash commands can write any text into a sorted set.
                if self.is_sorted_set(key) && fields.iter().all(|it| Score::parse(&it.1).is_ok()) {
                    Contents::SortedSet(fields)
                } else {
                    Contents::Hash(fields)
                }
            }
            Type::List => {
                let elements = state.list()?.elements.iter();
                let elements = elements.filter(|(name, element)| is_selected(&element.tag(name)));
                let elements =
                    non_empty(elements.map(|(name, it)| (name.position, it.value.clone())))?;
                if state.is_stream(key_type) {
                    Contents::Stream(StreamDump(elements))
                } else {
                    Contents::List(elements)
                }
            }
        };
        let deadline = state.deadline(&self.origins).map(|it| it.at);
        Some(KeyDump { contents, deadline })
    }

    /// Writes a dump, all or nothing. A different value or deadline changes only with `replace`.
    pub fn load(
        &mut self,
        key: &[u8],
        dump: &KeyDump,
        replace: bool,
        now: WallMs,
    ) -> Result<Loaded> {
        self.check_key(key)?;
        // An entry of a stream consists of many values.
        if !matches!(dump.contents, Contents::Stream(_)) {
            self.limits
                .check_value_bytes(dump.contents.max_value_bytes())?;
        }
        let present = self.dump(key, now);
        match &present {
            Some(it)
                if it.contents.is_equivalent(&dump.contents)
                    && (!replace || it.deadline == dump.deadline) =>
            {
                return Ok(Loaded::Equal);
            }
            Some(_) if !replace => return Ok(Loaded::Occupied),
            Some(_) | None => self.check_memory()?,
        }
        self.purge_expired(key, now)?;
        if present.is_some() || !matches!(dump.contents, Contents::String(_)) {
            self.begin_transaction();
        }
        let removed = self.remove_shared(key, now);
        if removed.is_ok() {
            self.resume_season(key, now);
            self.write_dump(key, dump, now);
        }
        self.commit_transaction();
        removed.map(|_| Loaded::Written)
    }

    /// Like [`load`](Self::load), but an existing set or hash gets the members or fields that it
    /// lacks.
    pub fn load_missing(&mut self, key: &[u8], dump: &KeyDump, now: WallMs) -> Result<Loaded> {
        let Some(present) = self.dump(key, now) else {
            return self.load(key, dump, false, now);
        };
        let missing = match (&dump.contents, &present.contents) {
            (Contents::Set(all), Contents::Set(present)) => {
                let missing = all.iter().filter(|it| present.binary_search(it).is_err());
                non_empty(missing.cloned()).map(Contents::Set)
            }
            (Contents::Hash(all), Contents::Hash(present)) => {
                let lacks = |name| present.binary_search_by_key(&name, |it| &it.0).is_err();
                non_empty(all.iter().filter(|it| lacks(&it.0)).cloned()).map(Contents::Hash)
            }
            _ => None,
        };
        let Some(contents) = missing else {
            return Ok(Loaded::Occupied);
        };
        self.check_open()?;
        self.check_memory()?;
        self.resume_season(key, now);
        let deadline = None;
        self.write_dump(key, &KeyDump { contents, deadline }, now);
        Ok(Loaded::Written)
    }

    /// Replaces a key in the replica of a stopped node, which becomes a backup. No limit applies.
    pub fn amend(&mut self, key: &[u8], dump: &KeyDump, now: WallMs) {
        self.remove_observed(key, now);
        self.write_dump(key, dump, now);
    }

    /// The origins of the nodes that are known to have written. Unrelated clusters share none.
    pub fn writing_nodes(&self) -> Vec<Origin> {
        let origins = self.vector().dots.into_keys();
        let origins = origins.chain(self.forgotten().dots.into_keys());
        origins.filter(|it| !term_origin::is_term(*it)).collect()
    }

    /// Deletes a key, except for the members and fields that are only ephemeral. Returns whether it
    /// had shared entries.
    pub fn remove_shared(&mut self, key: &[u8], now: WallMs) -> Result<bool> {
        self.check_open()?;
        let Some(shared) = self.dump_entries(key, now, |tag| tag.owner.is_shared()) else {
            return Ok(false);
        };
        match shared.contents {
            Contents::Set(members) if members.len() < self.scard(key, now)? => {
                let members: Vec<&[u8]> = members.iter().map(|it| &**it).collect();
                self.drop_members(key, &members, now)?;
            }
            Contents::Hash(fields) | Contents::SortedSet(fields)
                if fields.len() < self.hlen(key, now)? =>
            {
                let fields: Vec<&[u8]> = fields.iter().map(|it| &*it.0).collect();
                self.drop_fields(key, &fields, now)?;
            }
            Contents::String(_)
            | Contents::Set(_)
            | Contents::Hash(_)
            | Contents::SortedSet(_)
            | Contents::List(_)
            | Contents::Stream(_) => self.remove_observed(key, now),
        }
        self.persist(key, now).map(|_| true)
    }

    /// Adds a dump's entries to a key that has none of them.
    pub(super) fn write_dump(&mut self, key: &[u8], dump: &KeyDump, now: WallMs) {
        match &dump.contents {
            Contents::String(value) => {
                return self.write_value(Owner::SHARED, key, value, dump.deadline, None, now);
            }
            Contents::Set(members) => {
                let members: Vec<&[u8]> = members.iter().map(|member| &**member).collect();
                self.add_all_members(key, &members, now);
            }
            Contents::Hash(fields) => self.add_all_fields(key, fields, now),
            Contents::SortedSet(fields) => {
                self.add_all_fields(key, fields, now);
                self.mark_sorted_set(key, now);
            }
            Contents::List(elements) | Contents::Stream(StreamDump(elements)) => {
                self.in_bulk(key, elements.len(), now, |it| {
                    it.push_at_positions(key, elements, now);
                });
            }
        }
        if dump.deadline.is_some() {
            self.write_expiry(key, dump.deadline, now);
        }
    }
}

fn non_empty<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(items.collect::<Vec<T>>()).filter(|it| !it.is_empty())
}
