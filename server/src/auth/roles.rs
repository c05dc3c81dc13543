//! Who may ask for what: the table of what each route needs, and the tokens that callers show.
//!
//! Invariant: every route stands in the one table, so none can be added that nobody thought about;
//! and how long a token is compared tells nothing of those that are known.

use hyper::Method;
use subtle::ConstantTimeEq;

use crate::api::{Problem, Route};
use crate::settings::tokens::TOKEN_BYTES_MAX;

/// What the holder of a token may do. Whoever may do more may also do less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Grabs, orders, and everything that only reads.
    Client,
    /// Everything.
    Admin,
}

/// The role that a request needs; `None`: whoever reaches this node may ask.
fn needed(route: Route<'_>, method: &Method) -> Option<Role> {
    let by_method = if matches!(*method, Method::GET | Method::HEAD) {
        Role::Client
    } else {
        Role::Admin
    };
    match route {
        Route::Grabs
        | Route::GrabsBatch
        | Route::Orders
        | Route::OrdersCsv
        | Route::Order(_)
        | Route::OrderConfirm(_)
        | Route::OrderCancel(_) => Some(Role::Client),
        Route::Promotions
        | Route::PromotionsCsv
        | Route::SheetPreview
        | Route::Promotion(_)
        | Route::PromotionStop(_)
        | Route::PromotionResume(_)
        | Route::PromotionCallOff(_)
        | Route::Flows
        | Route::Events
        | Route::Timeline
        | Route::Config
        | Route::ConfigHistory
        | Route::ConfigRollback
        | Route::Cluster(_)
        | Route::Metrics => Some(by_method),
        // Those who balance load have no token, the interface is no secret, and the console's page
        // asks for one. Of what does not exist there is nothing to keep.
        Route::Livez | Route::Readyz | Route::OpenApi | Route::Console(_) | Route::Unknown => None,
    }
}

/// A token with zeros up to the length of the longest, as words: comparing these
/// takes a sixteenth of the steps.
type Padded = [u128; TOKEN_BYTES_MAX / size_of::<u128>()];

/// The tokens that are known, each with its role.
#[derive(Default)]
pub(crate) struct Access(Vec<(Padded, Role)>);

impl Access {
    /// Lets in whoever shows one of `tokens`, for what `role` may do.
    ///
    /// # Errors
    /// One of them is known already, with another role.
    pub(crate) fn admit(&mut self, role: Role, tokens: &[String]) -> Result<(), OtherRole> {
        for token in tokens {
            match self.role_of(token.as_bytes()) {
                Some(known) if known == role => {}
                Some(_) => return Err(OtherRole),
                None => {
                    let token = padded(token.as_bytes());
                    let token = token.expect("a token that was checked is not too long");
                    self.0.push((token, role));
                }
            }
        }
        Ok(())
    }

    /// Whether a request may be answered whose caller shows this token.
    ///
    /// # Errors
    /// 401 where it shows no token that is known, 403 where that is not enough.
    pub(crate) fn check(
        &self,
        route: Route<'_>,
        method: &Method,
        shown: Option<&[u8]>,
    ) -> Result<(), Problem> {
        let Some(needed) = needed(route, method) else {
            return Ok(());
        };
        let shown = shown.ok_or_else(Problem::no_token)?;
        match self.role_of(shown) {
            Some(role) if role >= needed => Ok(()),
            Some(_) => Err(Problem::forbidden()),
            None => Err(Problem::unknown_token()),
        }
    }

    /// What the holder of a token may do, if it is known.
    pub(crate) fn role_of(&self, shown: &[u8]) -> Option<Role> {
        let shown = padded(shown)?;
        let mut known = self.0.iter();
        let (_, role) = known.find(|(token, _)| token.ct_eq(&shown).into())?;
        Some(*role)
    }
}

/// A token is known with another role.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OtherRole;

/// `None` if it is longer than any token. No two have the same: a header has no zeros.
fn padded(token: &[u8]) -> Option<Padded> {
    let mut bytes = [0; TOKEN_BYTES_MAX];
    bytes.get_mut(..token.len())?.copy_from_slice(token);
    let (words, _) = bytes.as_chunks();
    Some(std::array::from_fn(|index| {
        u128::from_ne_bytes(words[index])
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Caller;
    use hyper::Request;

    const CLIENT: &str = "client-0123456789abcdef0123456789";
    const ADMIN: &str = "admin-0123456789abcdef0123456789ab";

    fn access() -> Access {
        let mut access = Access::default();
        access.admit(Role::Client, &[CLIENT.to_owned()]).unwrap();
        access.admit(Role::Admin, &[ADMIN.to_owned()]).unwrap();
        access
    }

    fn asked(method: &str, path: &str, authorization: Option<&str>) -> u16 {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(value) = authorization {
            request = request.header("authorization", value);
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let checked = access().check(
            Route::of(path),
            &head.method,
            Caller::of(&head.headers).token(),
        );
        checked.map_or_else(|problem| problem.status(), |()| 200)
    }

    #[test]
    fn a_client_grabs_handles_orders_and_reads_and_an_admin_does_everything() {
        let cases = [
            ("POST", "/v1/grabs", 200),
            ("POST", "/v1/grabs/batch", 200),
            ("GET", "/v1/orders/o-1", 200),
            ("PATCH", "/v1/orders/o-1", 200),
            ("POST", "/v1/orders/o-1/confirm", 200),
            ("POST", "/v1/orders/o-1/cancel", 200),
            ("GET", "/v1/promotions", 200),
            ("HEAD", "/v1/promotions/A", 200),
            ("GET", "/v1/flows", 200),
            ("GET", "/v1/config", 200),
            ("GET", "/v1/config/history", 200),
            ("GET", "/v1/cluster", 200),
            ("GET", "/v1/cluster/moves", 200),
            ("GET", "/metrics", 200),
            ("POST", "/v1/promotions", 403),
            ("PATCH", "/v1/promotions/A", 403),
            ("POST", "/v1/sheets/preview", 403),
            ("GET", "/v1/promotions.csv", 200),
            ("GET", "/v1/orders.csv", 200),
            ("DELETE", "/v1/promotions/A", 403),
            ("POST", "/v1/promotions/A/stop", 403),
            ("POST", "/v1/promotions/A/resume", 403),
            ("POST", "/v1/promotions/A/call-off", 403),
            ("PUT", "/v1/config", 403),
            ("POST", "/v1/config/rollback", 403),
            ("POST", "/v1/cluster/nodes", 403),
            ("DELETE", "/v1/cluster/nodes/5", 403),
            ("POST", "/v1/cluster/snapshot", 403),
        ];
        let (client, admin) = (format!("Bearer {CLIENT}"), format!("Bearer {ADMIN}"));
        for (method, path, for_client) in cases {
            assert_eq!(asked(method, path, None), 401, "{method} {path}");
            let told = asked(method, path, Some(&client));
            assert_eq!(told, for_client, "{method} {path}");
            assert_eq!(asked(method, path, Some(&admin)), 200, "{method} {path}");
        }
        for path in ["/livez", "/readyz", "/nowhere"] {
            assert_eq!(asked("GET", path, None), 200, "{path}");
        }
    }

    #[test]
    fn only_the_whole_token_of_the_right_scheme_counts() {
        let shown = |value: &str| asked("GET", "/v1/config", Some(value));
        assert_eq!(shown(&format!("bEARER   {CLIENT}")), 200);
        let wrong = [
            String::new(),
            "Bearer".to_owned(),
            "Bearer ".to_owned(),
            CLIENT.to_owned(),
            format!("Basic {CLIENT}"),
            format!("Bearer{CLIENT}"),
            format!("Bearer {CLIENT}0"),
            format!("Bearer {}", &CLIENT[1..]),
            format!("Bearer {}", &CLIENT[..CLIENT.len() - 1]),
            format!("Bearer {}", CLIENT.to_uppercase()),
            format!("Bearer {}", "x".repeat(5000)),
        ];
        for value in wrong {
            assert_eq!(shown(&value), 401, "{value:?}");
        }
    }

    #[test]
    fn a_token_has_one_role() {
        let mut access = access();
        let tokens = [ADMIN.to_owned()];
        assert_eq!(access.admit(Role::Admin, &tokens), Ok(()));
        assert_eq!(access.admit(Role::Client, &tokens), Err(OtherRole));
    }
}
