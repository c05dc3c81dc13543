//! Reads the layers from the tables of ARCHITECTURE.md.

/// The tables between this phrase and the next chapter list layers.
const RULE: &str = "a module imports only from";

/// The modules of a row with this phrase are independent of each other.
const INDEPENDENT: &str = "neither imports the other";

/// The layers of a crate, or of a folder of crates.
pub struct Table {
    pub folder: String,
    /// The modules that hold several rows. Each is named in bold in its first row.
    pub layers: Vec<String>,
    /// From the top layer down.
    pub rows: Vec<Row>,
}

pub struct Row {
    /// The paths of its modules, or the folders of its crates.
    pub names: Vec<String>,
    pub is_independent: bool,
}

/// A table describes the folder that its header names, or else the one in its heading.
pub fn parse(document: &str) -> Vec<Table> {
    let (_, rest) = document.split_once(RULE).expect("the rule is stated");
    let mut tables: Vec<Table> = Vec::new();
    let mut heading = "";
    let mut is_in_table = false;
    for line in rest.lines().take_while(|line| !line.starts_with("## ")) {
        if line.starts_with("### ") {
            heading = line;
        }
        let was_in_table = std::mem::replace(&mut is_in_table, line.starts_with('|'));
        if is_in_table && !was_in_table {
            let folder = names(line).chain(names(heading)).next();
            tables.push(Table {
                folder: folder.expect("a table names its folder"),
                layers: Vec::new(),
                rows: Vec::new(),
            });
        } else if is_in_table && !line.starts_with("|-") {
            tables.last_mut().expect("a row follows a heading").add_row(line);
        }
    }
    tables
}

impl Table {
    /// A row's modules are in the first cell that names any.
    fn add_row(&mut self, line: &str) {
        if let Some((layer, _)) = line.strip_prefix("| **").and_then(|it| it.split_once("/**")) {
            self.layers.push(layer.to_owned());
        }

        let prefix = self.layers.last().map_or_default(|layer| format!("{layer}::"));
        let cell = line.split('|').find(|cell| cell.contains('`')).unwrap_or_default();
        self.rows.push(Row {
            names: names(cell).map(|name| format!("{prefix}{name}")).collect(),
            is_independent: line.contains(INDEPENDENT),
        });
    }
}

/// The code spans of a text, without the ending of a folder or a file.
fn names(text: &str) -> impl Iterator<Item = String> {
    let spans = text.split('`').skip(1).step_by(2);
    spans.map(|span| span.trim_end_matches('/').replace(".rs", ""))
}
