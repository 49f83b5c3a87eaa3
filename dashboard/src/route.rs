//! Decides what a request gets.

use crate::cache::{Cache, Key};
use crate::client::{Client, Problem, parse};
use crate::health::Health;
use crate::params::{Params, url};
use crate::response::{HTML, html, redirect, typed};
use crate::view::{Extent, View};
use crate::{actions, assets, layout, pages};
use bytes::Bytes;
use http::header::ALLOW;
use http::{HeaderValue, Method, Request, Response, StatusCode};

pub(crate) async fn respond(
    cache: &Cache,
    request: &Request<Bytes>,
    client: Client,
) -> Response<Bytes> {
    let mut view = View::new(request, client);
    let outcome = match *request.method() {
        Method::GET | Method::HEAD => get(cache, &mut view).await,
        Method::POST => {
            let form = Params::parse(&String::from_utf8_lossy(request.body()));
            Box::pin(actions::run(&mut view, &form)).await
        }
        _ => {
            let mut response = typed(StatusCode::METHOD_NOT_ALLOWED, HTML, Bytes::new());
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD, POST"));
            Ok(response)
        }
    };
    match outcome {
        Ok(response) => response,
        Err(problem) => Box::pin(refuse(&view, problem, request.method() == Method::POST)).await,
    }
}

async fn get(cache: &Cache, view: &mut View) -> Result<Response<Bytes>, Problem> {
    if let Some(name) = view.path.strip_prefix("/ui/assets/") {
        return assets::respond(name, view.query.get("v")).ok_or_else(Problem::no_page);
    }
    match view.path.as_str() {
        "/ui" => return Ok(redirect(&view.address.replacen("/ui", "/ui/", 1))),
        "/ui/login" => return Ok(html(StatusCode::OK, pages::login::render(view, None))),
        _ => {}
    }
    // Each refresh asks, so a token that was revoked gets nothing from the cache.
    let grant = view.client.call(Method::GET, "/session", None).await?.into_body();
    if view.is_page() {
        return Ok(typed(StatusCode::OK, HTML, Box::pin(render(view, grant)).await?));
    }
    let all = if view.extent == Extent::CatchUp { "all " } else { "" };
    let key = Key { grant: grant.clone(), address: format!("{all}{}", view.address) };
    let event_ms = view.query.number("event").unwrap_or(0);
    let body = cache.get(key, event_ms, || Box::pin(render(view, grant))).await?;
    Ok(typed(StatusCode::OK, HTML, body))
}

async fn render(view: &mut View, grant: Bytes) -> Result<Bytes, Problem> {
    view.session = Some(parse(&grant)?);
    let health = Health::read(view).await?;
    let page = pages::render(view, &health).await?;
    let markup = if view.is_page() {
        layout::whole(view, &health, &page)
    } else {
        layout::live(view, &health, &page)
    };
    Ok(markup.into_string().into())
}

async fn refuse(view: &View, problem: Problem, is_post: bool) -> Response<Bytes> {
    if !view.is_page() {
        return typed(problem.status, "text/plain; charset=utf-8", problem.message.into());
    }
    if problem.status == StatusCode::UNAUTHORIZED {
        let next = if is_post || view.address == "/ui/" { "" } else { &view.address };
        return redirect(&url("/ui/login", &[("next", next)]));
    }
    let health = Health::read(view).await.unwrap_or_default();
    html(problem.status, layout::whole(view, &health, &pages::problem(view, &problem, is_post)))
}
