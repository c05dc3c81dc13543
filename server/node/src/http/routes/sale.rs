//! Serves a [sale request](crate::frontend::sale) that the fast path left to hyper.
//!
//! Invariant: every grab passes admission control before it is executed.

use qiang_api::reply::response::Reply;
use qiang_api::{Problem, Route};
use qiang_engine::{Answer, Command};

use crate::auth::Permission;
use crate::frontend::{ApiRequest, ServerContext, sale};

pub(crate) async fn serve(
    context: &ServerContext,
    route: Route<'_>,
    request: ApiRequest<'_>,
) -> Reply {
    let outcome = match sale::parse(
        context,
        request.identity,
        route,
        request.query,
        request.body,
    ) {
        Ok(command) => execute(context, command).await,
        Err(problem) => Err(problem),
    };
    let to_admin = request.identity.may(Permission::Administer);
    let mut body = Vec::with_capacity(sale::RESULT_BYTES);
    let reply = sale::reply(context, outcome, route == Route::Grabs, to_admin, &mut body);
    let body = body.into();
    Reply { body, ..reply }
}

async fn execute(context: &ServerContext, command: Command) -> Result<Answer, Problem> {
    let is_grab = matches!(command, Command::Grab(_));
    let _permit = is_grab.then(|| context.service.admit(1)).transpose()?;
    Ok(context.service.execute_one(command).await?)
}
