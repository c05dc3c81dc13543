//! The parts from which `id_from` builds each promotion id, so that a SKU can go on sale again.

use qiang_api::fields::Field;

use super::meaning::Meaning;
use super::{Column, Result, SheetError, Table};

/// One part of an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdPart {
    Column(u32),
    Start,
}

impl Table<'_> {
    /// Sets the parts of the ids. The first column among them becomes the id column. Time slots
    /// need different ids, so their ids always include the start.
    pub(super) fn choose_id_parts(&mut self) -> Result<()> {
        let mut parts: Vec<IdPart> =
            self.options.id_from().iter().map(|name| self.id_part(name)).collect::<Result<_>>()?;
        if self.slots().is_some() && !parts.contains(&IdPart::Start) {
            if parts.is_empty() {
                parts.extend(self.column(Field::Id).map(|id| IdPart::Column(id.at)));
            }
            parts.push(IdPart::Start);
        }

        let first = parts.iter().find_map(|part| match part {
            IdPart::Column(at) => Some(*at),
            IdPart::Start => None,
        });
        if let Some(at) = first {
            self.columns.retain(|column| column.meaning.field != Field::Id);
            let meaning = Meaning::suggested(Field::Id, "");
            self.columns.push(Column { at, meaning });
            self.columns.sort_by_key(|column| column.at);
        } else if !self.options.id_from().is_empty() {
            let reason = "an id needs more than the start: write sku,start".to_owned();
            return Err(SheetError::InvalidMapping("id_from", reason));
        }

        self.id_parts = parts;
        Ok(())
    }

    /// `name` is a field such as `sku`, or a heading or a column letter.
    fn id_part(&self, name: &str) -> Result<IdPart> {
        let field = Meaning::parse(name).map(|meaning| meaning.field);
        if matches!(field, Some(Field::Start | Field::StartDay)) {
            return Ok(IdPart::Start);
        }
        if let Some(column) = field.and_then(|field| self.column(field)) {
            return Ok(IdPart::Column(column.at));
        }
        self.only_named(name, "id_from").map(IdPart::Column)
    }

    pub(crate) fn has_start_in_ids(&self) -> bool {
        self.id_parts.contains(&IdPart::Start)
    }

    /// Whether the SKU and the start alone identify a promotion. A row is then the existing
    /// promotion with its SKU and start, whatever id that promotion has.
    pub(crate) fn is_identified_by_sku_and_start(&self) -> bool {
        let sku = self.column(Field::Skus).map(|column| IdPart::Column(column.at));
        let parts = &self.id_parts;
        parts.len() == 2 && self.has_start_in_ids() && sku.is_some_and(|sku| parts.contains(&sku))
    }
}
