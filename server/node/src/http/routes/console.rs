//! Serves the web console from the embedded files of `server/console/`. The console uses only the
//! public API.
//!
//! Invariant: the page runs only these files, and contacts only the node that served it.

use qiang_api::reply::response::{Media, Reply};
use qiang_api::request::route::{ConsoleRoute, FILES};

/// Headers sent with every file. They forbid foreign resources, framing and HTML built from
/// strings. They also force revalidation, because an upgrade changes the files.
static HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-cache"),
];

/// Serves a file, or redirects to the console.
pub(crate) fn dispatch(route: ConsoleRoute) -> Reply {
    // A relative location also works behind a gateway with a path prefix.
    let redirect = || Reply::new(302, Media::Text, "the console is at /console\n");
    match route {
        ConsoleRoute::Root => Reply { headers: &[("location", "console")], ..redirect() },
        ConsoleRoute::Folder => Reply { headers: &[("location", "../console")], ..redirect() },
        ConsoleRoute::File(at) => file(FILES[at]),
    }
}

fn file((name, text): (&str, &'static str)) -> Reply {
    Reply { headers: &HEADERS, ..Reply::new(200, media(name), text) }
}

fn media(name: &str) -> Media {
    match name.rsplit_once('.') {
        Some((_, "html")) => Media::Html,
        Some((_, "css")) => Media::Css,
        Some((_, "svg")) => Media::Svg,
        _ => Media::JavaScript,
    }
}
