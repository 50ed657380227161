//! The deletion of a key in `FLUSHDB` and `FLUSHALL`.
//!
//! A program that embeds a node relies on its ephemeral entries for as long as it runs, and cannot be
//! made to write them again. So a member, field, element or string stays if such a program owns one of
//! its entries.

use headcount_cluster::WallMs;

use crate::collections::blob::Blob;
use crate::format::dot::Tag;
use crate::replica::Replica;
use crate::types::error::Result;
use crate::types::reply::Type;

impl Replica {
    /// Deletes a key, except for what embedding programs own in it.
    pub fn flush_key(&mut self, key: &[u8], now: WallMs) -> Result<()> {
        let live = self.lookup(key, now);
        let Some((key_state, found)) = live.filter(|(it, _)| it.tags().any(is_spared)) else {
            return self.del(&[key], now).map(drop);
        };
        match found {
            Type::String if key_state.string().tags().any(is_spared) => {}
            // The string hides entries of another type, as if `SET` had replaced them.
            Type::String => self.del(&[key], now).map(drop)?,
            Type::Set => {
                let members = key_state.set().into_iter().flat_map(|it| it.entries.iter());
                let members = members.filter(|(_, tags)| !tags.iter().copied().any(is_spared));
                let members: Vec<Blob> = members.map(|(name, _)| name.clone()).collect();
                self.drop_members(key, &as_slices(&members), now)?;
            }
            Type::Hash => {
                let fields = (key_state.hash().into_iter()).flat_map(|it| it.registers.iter());
                let fields = fields.filter(|(_, register)| !register.tags().any(is_spared));
                let fields: Vec<Blob> = fields.map(|(name, _)| name.clone()).collect();
                self.drop_fields(key, &as_slices(&fields), now)?;
            }
            Type::List => {
                let elements = key_state.list().into_iter().flat_map(|it| &it.elements);
                let elements = elements.filter(|(name, element)| !is_spared(element.tag(name)));
                let names: Vec<_> = elements.map(|(name, _)| *name).collect();
                self.remove_elements_in_bulk(key, &names, now);
            }
        }
        Ok(())
    }
}

fn is_spared(tag: Tag) -> bool {
    !tag.owner.is_shared() && !tag.owner.is_client()
}

fn as_slices(names: &[Blob]) -> Vec<&[u8]> {
    names.iter().map(|name| &**name).collect()
}
