//! The web console: the files of `server/console/`, which are part of the binary. Whatever they
//! show or do goes through the public routes.
//!
//! Invariant: the page runs nothing but these files, and speaks with
//! nobody but the node that served it.

use crate::api::reply::response::{Media, Reply};
use crate::api::request::route::{ConsoleRoute, FILES};

/// What browsers are told with every file: to load, run and frame nothing foreign, to make no HTML
/// of texts, and to ask again each time, since the next binary has other files.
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

/// Sends a file, or the way to the page.
pub(crate) fn dispatch(route: ConsoleRoute) -> Reply {
    let ConsoleRoute::File(at) = route else {
        return Reply {
            // Relative, so that it holds below a gateway's path, too.
            headers: &[("location", "console")],
            ..Reply::new(302, Media::Text, "the console is at /console\n")
        };
    };
    let (name, text) = FILES[at];
    Reply {
        headers: &HEADERS,
        ..Reply::new(200, media(name), text)
    }
}

fn media(name: &str) -> Media {
    match name.rsplit_once('.') {
        Some((_, "html")) => Media::Html,
        Some((_, "css")) => Media::Css,
        Some((_, "svg")) => Media::Svg,
        _ => Media::JavaScript,
    }
}
