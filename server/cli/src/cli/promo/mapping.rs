//! The flags of `qiang promo import` that control how a table is read, and the mapping file.

use std::path::PathBuf;

use clap::Args;
use qiang_api::fields::Field;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_engine::ids::PlanName;
use qiang_sheets::cell::decimal_mark::DecimalMark;
use qiang_sheets::cell::time::DateOrder;
use qiang_sheets::file::decode;
use qiang_sheets::{Assignment, Mapping, SlotQuantity};

const COLUMN_HELP: &str =
    "Read a column as a field, such as quantity=促销库存 or quantity=C; can be repeated";

fn column_long_help() -> String {
    let names: Vec<&str> = Field::ALL.iter().map(|field| field.name()).collect();
    format!(
        "{COLUMN_HELP}\n\nCOLUMN is a heading or a column letter. The fields are {}.\n\n\
         A field can state the unit of the column: `promotion_price(cents)=D`, `quantity(万)=B`, \
         `starts_at(UTC)=E`. Words in the heading that are not understood are then disregarded, \
         unless they name a time zone.",
        names.join(", ")
    )
}

/// How the columns, notes and rows of a table are read.
#[derive(Debug, Args)]
pub(super) struct MappingArgs {
    #[arg(long = "column", value_name = "FIELD=COLUMN")]
    #[arg(help = COLUMN_HELP, long_help = column_long_help())]
    #[arg(value_parser = |text: &str| Assignment::parse(text).map(|_| text.to_owned()))]
    columns: Vec<String>,
    /// Leave out the column with this heading or letter; can be repeated
    #[arg(long = "ignore-column", value_name = "COLUMN")]
    ignore_columns: Vec<String>,
    /// Disregard the note or comment in this cell, such as A1, or with this text; can be repeated
    #[arg(long = "ignore-note", value_name = "CELL")]
    ignore_notes: Vec<String>,
    /// Import only the rows with this value, such as 审核结果=通过; can be repeated
    ///
    /// `Status=Planned|Live` accepts either value, and `Status!=Draft` accepts all others.
    #[arg(long = "where", value_name = "COLUMN=VALUE")]
    filters: Vec<String>,
    /// Read unknown headings as suggested, without asking; a price is never guessed from its values
    #[arg(long)]
    pub(super) accept_suggestions: bool,
    /// Build each id from these fields or columns, such as sku,start, so that a SKU can sell again
    ///
    /// With sku,start, a row is the existing promotion that has its SKU and its start.
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    id_from: Vec<String>,
    /// Create a promotion for each day and time slot of a row; the quantity is for `each` slot, or
    /// `shared` through a pool
    #[arg(long, value_name = "each|shared")]
    slots: Option<SlotQuantity>,
    /// The quantity is the shop's current stock: in a correction, a changed one caps what remains
    #[arg(long)]
    current_stock: bool,
    /// Whether the month or the day comes first in 2/1/2027, if no other date in the file shows it
    #[arg(long, value_name = "mdy|dmy")]
    date_order: Option<DateOrder>,
    /// Whether a point or a comma marks the decimals in 1.200, if no other number in the file shows
    /// it
    #[arg(long, value_name = "point|comma")]
    decimal_mark: Option<DecimalMark>,
    /// The encoding of a text file without a byte-order mark, such as gbk or windows-1252
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// Import the sheet as this plan: only the cells that have changed since its last import apply
    ///
    /// Edits by hand stay, and past rows are ignored.
    #[arg(long, value_name = "NAME")]
    plan: Option<PlanName>,
    /// Read the table with a saved mapping, or with the built-in one for shopify or woocommerce
    #[arg(long, value_name = "FILE")]
    mapping: Option<PathBuf>,
    /// Save the columns, units and filters as a mapping that ignores what is unread now
    ///
    /// A column that is empty or looks like a term is ignored only if you pass --ignore-column.
    #[arg(long, value_name = "FILE")]
    save_mapping: Option<PathBuf>,
}

impl MappingArgs {
    pub(super) fn flags(&self) -> Mapping {
        Mapping {
            columns: self.columns.clone(),
            ignore_columns: self.ignore_columns.clone(),
            ignore_notes: self.ignore_notes.clone(),
            filters: self.filters.clone(),
            id_from: self.id_from.clone(),
            slots: self.slots,
            current_stock: self.current_stock,
            date_order: self.date_order,
            decimal_mark: self.decimal_mark,
            encoding: self.encoding.clone(),
            plan: self.plan.clone(),
            ..Mapping::default()
        }
    }

    /// The mapping that `--mapping` names, or an empty one.
    pub(super) fn load(&self, has_currency: bool) -> Result<Mapping, Failure> {
        let Some(path) = &self.mapping else {
            return Ok(Mapping::default());
        };

        let invalid = |reason| Failure::Usage(format!("--mapping {}: {reason}", path.display()));
        if let Some(mapping) = path.to_str().and_then(Mapping::built_in) {
            if !has_currency {
                let reason = "the export does not state its currency: add --currency, such as USD";
                return Err(invalid(reason.to_owned()));
            }
            return Ok(mapping);
        }

        let bytes = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
        let text = decode(&bytes).map_err(|_| invalid("it is not text in UTF-8".to_owned()))?;
        serde_json::from_str(&text).map_err(|error| invalid(format!("it is not valid: {error}")))
    }

    /// Writes the file that `--save-mapping` names, if any. Replaces an existing file only if it is
    /// a mapping or empty. So naming the spreadsheet by mistake cannot destroy it.
    pub(super) fn save(&self, mapping: &Mapping) -> Result<(), Failure> {
        let Some(path) = &self.save_mapping else {
            return Ok(());
        };

        let name = path.display();
        let failed = |reason| Failure::Usage(format!("--save-mapping {name}: {reason}"));
        let existing_bytes = path.is_file().then(|| std::fs::read(path).unwrap_or_default());
        let is_mapping =
            |text: &str| text.is_empty() || serde_json::from_str::<Mapping>(text).is_ok();
        if existing_bytes.is_some_and(|bytes| !decode(&bytes).is_ok_and(|text| is_mapping(&text))) {
            return Err(failed("the file exists and is not a mapping".to_owned()));
        }

        let text = serde_json::to_string_pretty(mapping).expect("a mapping has only strings");
        std::fs::write(path, text + "\n").map_err(|error| failed(error.to_string()))?;
        print_stderr(format_args!("saved the mapping: use it with --mapping {name}"));
        Ok(())
    }
}
