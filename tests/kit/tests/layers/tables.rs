//! Reads the layers from the tables of ARCHITECTURE.md.

/// The tables between this phrase and the next chapter list layers.
const RULE: &str = "a module imports only from";

/// The modules of a row with this phrase are independent of each other.
const INDEPENDENT: &str = "neither imports the other";

/// The layers of a crate, or of a folder of crates.
pub struct Table {
    pub folder: String,
    /// From the top layer down.
    pub rows: Vec<Row>,
}

pub struct Row {
    /// The names of its modules, or the folders of its crates.
    pub names: Vec<String>,
    pub is_independent: bool,
    /// The subfolder that starts with this row. Its name is in bold, in the first cell.
    pub starts_folder: Option<String>,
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
                rows: Vec::new(),
            });
        } else if is_in_table && !line.starts_with("|-") {
            tables.last_mut().expect("a row follows a heading").rows.push(row(line));
        }
    }
    tables
}

/// A row's modules are in the first cell that names any.
fn row(line: &str) -> Row {
    let cell = line.split('|').find(|cell| cell.contains('`'));
    let bold = line.strip_prefix("| **").and_then(|it| it.split_once("/**"));
    Row {
        names: names(cell.unwrap_or_default()).collect(),
        is_independent: line.contains(INDEPENDENT),
        starts_folder: bold.map(|(folder, _)| folder.to_owned()),
    }
}

/// The code spans of a text, without the ending of a folder or a file.
fn names(text: &str) -> impl Iterator<Item = String> {
    let spans = text.split('`').skip(1).step_by(2);
    spans.map(|span| span.trim_end_matches('/').replace(".rs", ""))
}
