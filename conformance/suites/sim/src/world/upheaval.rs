//! Changes the catalog while workers run.

use super::row::Layout;
use super::server::{World, view_name};
use crate::dice::Dice;

impl World {
    /// Returns the shards of all objects that were ever called `name`.
    pub(crate) fn once_named(&self, name: &str) -> Vec<usize> {
        let named = self.named.iter().filter(|(known, _)| known == name);
        named.map(|(_, shard)| *shard).collect()
    }

    fn layout_of(name: &str) -> Option<Layout> {
        (0..3).find(|view| view_name(*view) == name).map(Layout)
    }

    /// Gives the name to another object which has other columns if `alters`. Later, the old
    /// object can get it back.
    pub(crate) fn swap(&mut self, name: &str, alters: bool, dice: &mut Dice) -> Option<()> {
        let layout = self.object(name)?.layout;
        let layout = if alters { layout.altered() } else { layout };
        let spare = format!("{name}_spare");
        if self.object(&spare).is_none() {
            let history = self.object(name)?.history;
            self.create(&spare, layout, history);
            // The contents are similar, so that the first row does not already reveal the change.
            let mut rows = self.shards[self.object(name)?.shard].now.clone();
            rows.retain(|_, _| dice.chance(700));
            let shard = self.object(&spare)?.shard;
            for (row, count) in rows {
                self.shards[shard].change(self.clock, &row, count);
            }
        }
        for object in &mut self.objects {
            if object.name == name {
                object.name = spare.clone();
            } else if object.name == spare {
                object.name = name.into();
            }
        }
        let shard = self.object(name)?.shard;
        self.named.insert((name.into(), shard));
        Some(())
    }

    /// Does an `APPLY REPLACEMENT`: the object gets a new id on the same shard, and its own
    /// retention.
    pub(crate) fn replace(&mut self, name: &str, history: Option<u64>) -> Option<u64> {
        let old = self.object(name)?.clone();
        self.objects.retain(|object| object.id != old.id);
        self.add_object(name, old.layout, old.shard, history);
        Some(self.object(name)?.id)
    }

    /// Does an `ADD COLUMN`. Unlike on a real server, the existing rows have values in it, as they do when a
    /// sink stops ignoring a column.
    pub(crate) fn add_column(&mut self, name: &str) -> Option<()> {
        let object = self.object_mut(name)?;
        object.layout = object.layout.widened()?;
        Some(())
    }

    /// Creates a new object with the name of a view.
    pub(crate) fn recreate(&mut self, name: &str, history: Option<u64>) {
        if let Some(layout) = Self::layout_of(name) {
            self.create(name, layout, history);
        }
    }
}
