//! Reads the members of sets back as rows.

use mz_sink_guest::json::push_text;
use mz_sink_guest::redis::Redis;
use mz_sink_guest::{Error, Result};
use redis_fence::Shape;

use super::Rows;
use crate::layout::Layout;
use crate::position::Position;
use crate::score;
use crate::sets::{Members, SetColumns, SetScan, read_members};
use crate::sink::RedisSink;

impl<H: Redis> RedisSink<H> {
    /// Appends up to `max` members of the sets that `position` has found.
    pub(super) fn push_members(
        &self,
        layout: &Layout,
        set: SetColumns,
        position: &mut Position,
        max: usize,
        rows: &mut Rows,
    ) -> Result {
        let mut pages = Vec::from_iter(position.surplus.take());
        if pages.is_empty() {
            position
                .sets
                .extend(position.keys.drain(..).map(SetScan::start));
            // A scan can return more than it is asked for, and the surplus is in the token.
            pages = read_members(&self.store, set.kind(), &mut position.sets, max.div_ceil(2))?;
        }
        let mut room = max;
        for Members { key, entries } in pages {
            let mut entries = entries.unwrap_or_default();
            let surplus = entries.split_off(room.min(entries.len()));
            room -= entries.len();
            let key_values = layout.pattern.parse(&key).unwrap_or_default();
            for [member, score] in &entries {
                let row = member_row(layout, set, &key_values, member, score);
                let row = row.ok_or_else(|| foreign_member(layout, set))?;
                rows.push(|out| out.extend(row));
            }
            if !surplus.is_empty() {
                let entries = Some(surplus);
                position.surplus = Some(Members { key, entries });
            }
        }
        Ok(())
    }
}

/// A repair deletes by key, and no key stands for such a member.
fn foreign_member(layout: &Layout, set: SetColumns) -> Error {
    let view = &layout.view;
    let message = format!(
        "a set of view `{}` has a member that the column `{}` cannot have there",
        view.name, view.columns[set.member].name
    );
    Error::permanent("foreign-member", message)
        .advise("to remove such members, run `mz-wasm-sink resnapshot`")
}

/// Returns a member as a JSON object, or `None` if no row can have that member in this set.
fn member_row(
    layout: &Layout,
    set: SetColumns,
    key_values: &[Vec<u8>],
    member: &[u8],
    score: &[u8],
) -> Option<Vec<u8>> {
    let columns = &layout.view.columns;
    let in_key = layout.key_columns.iter().copied();
    let mut values = Vec::from_iter(in_key.zip(key_values.iter().map(Vec::as_slice)));
    match values.iter().find(|(column, _)| *column == set.member) {
        Some((_, value)) if *value == member => {}
        None if Shape::of(&columns[set.member].ty).matches(member) => {
            values.push((set.member, member));
        }
        _ => return None,
    }
    let mut row = vec![b'{'];
    if let Some(column) = set.score {
        let ty = &columns[column].ty;
        match values.iter().find(|(other, _)| *other == column) {
            Some((_, value)) if score::is_of(score, value, ty) => {}
            // A repair needs the key as it is, so the row must differ in another way.
            Some(_) => row.extend_from_slice(br#""mz:extra":["(score)"],"#),
            None => {
                row.extend_from_slice(&layout.codecs[column].member);
                push_text(&score::decode(score, ty), &mut row);
                row.push(b',');
            }
        }
    }
    for (column, value) in values {
        let codec = &layout.codecs[column];
        row.extend_from_slice(&codec.member);
        codec.push_key_read_back(value, &mut row);
        row.push(b',');
    }
    row.pop();
    row.push(b'}');
    Some(row)
}
