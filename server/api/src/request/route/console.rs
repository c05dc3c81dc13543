//! Routes of the web console. The files in `server/console/` are embedded in the binary.

/// Expands to the name and content of each file.
macro_rules! embedded {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../../../console/", $name)))),*]
    };
}

/// The file served at `/console`.
const PAGE: &str = "index.html";

/// The name and content of each embedded file.
pub static FILES: &[(&str, &str)] = embedded![
    "index.html" "style.css" "icon.svg" "main.js" "frame.js"
    "texts/en.js" "texts/fields.js" "texts/findings.js" "texts/language.js" "texts/zh.js"
    "base/access.js" "base/currencies.js"
    "base/api.js" "base/dom.js" "base/format.js" "base/place.js" "base/time.js"
    "parts/dialog.js" "parts/download.js" "parts/fields.js" "parts/parts.js" "parts/rate.js"
    "parts/numbers.js" "parts/refusal.js" "parts/token.js"
    "picture/chart.js" "picture/picture.js"
    "promotions/actions.js" "promotions/cells.js" "promotions/day.js" "promotions/doubts.js"
    "promotions/audit.js" "promotions/bulk.js" "promotions/fair.js" "promotions/limits.js"
    "promotions/find.js" "promotions/form.js" "promotions/list.js" "promotions/one.js"
    "promotions/pace.js" "promotions/revenue.js" "promotions/sheet.js"
    "promotions/sheet_columns.js" "promotions/sheet_plan.js" "promotions/sheet_ids.js"
    "promotions/sheet_plan_name.js" "promotions/sheet_send.js" "promotions/sheet_check.js"
    "promotions/sheet_rows.js" "promotions/sheet_questions.js" "promotions/save.js"
    "promotions/remembered.js" "promotions/repeat.js" "promotions/week.js"
    "promotions/closing.js" "promotions/overlaps.js" "promotions/pools.js" "promotions/standing.js"
    "promotions/schedule.js" "promotions/subject.js"
    "orders/actions.js" "orders/cells.js" "orders/edit.js" "orders/new_item.js" "orders/view.js"
    "cluster/charts.js" "cluster/config.js" "cluster/health.js" "cluster/samples.js"
    "cluster/checks.js" "cluster/primary.js" "cluster/view.js"
];

/// A route of the console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleRoute {
    /// `/`, which redirects to the console.
    Root,
    /// `/console/`, which redirects too, because the page's relative links need its exact address.
    Folder,
    /// A file, by its index in [`FILES`].
    File(usize),
}

impl ConsoleRoute {
    /// Matches a path. The page is `/console`, and the other files are under `/console/`.
    pub fn of(path: &str) -> Option<Self> {
        let name = match path {
            "/" => return Some(Self::Root),
            "/console/" => return Some(Self::Folder),
            "/console" => PAGE,
            _ => path.strip_prefix("/console/").filter(|name| *name != PAGE)?,
        };
        FILES.iter().position(|(file_name, _)| *file_name == name).map(Self::File)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_one_address() {
        assert_eq!(ConsoleRoute::of("/"), Some(ConsoleRoute::Root));
        assert_eq!(ConsoleRoute::of("/console"), Some(ConsoleRoute::File(0)));
        assert_eq!(ConsoleRoute::of("/console/"), Some(ConsoleRoute::Folder));
        for path in ["/console/index.html", "/console/none.js", "/console/../api.js", "/consoles"] {
            assert_eq!(ConsoleRoute::of(path), None, "{path}");
        }
    }
}
