//! Tokens and sessions.

use super::Call;
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::{Code, Problem};
use crate::http::wire::{CreatedResponse, SessionResponse, TokenResponse, TokensResponse};
use http::header::SET_COOKIE;
use std::sync::Arc;

pub(super) fn list<B: Backend>(call: &Call<'_, B>) -> Answer {
    let tokens = call.front.backend.keyring().tokens().into_iter().map(Into::into).collect();
    Answer::json(200, &TokensResponse { tokens })
}

pub(super) async fn create<B: Backend>(mut call: Call<'_, B>) -> Result<Answer, Problem> {
    let grant = call.json().await?;
    let first = !call.front.gate.needs_tokens();
    let (stored, secret) = call.front.backend.create_token(grant).await?;
    let token = secret.reveal().to_owned();
    Ok(Answer::json(201, &CreatedResponse { token, first, stored: stored.into() }))
}

pub(super) async fn revoke<B: Backend>(call: &Call<'_, B>) -> Result<Answer, Problem> {
    let revoked = call.front.backend.revoke_token(call.token.unwrap_or_default()).await?;
    // Without the id: it may be the text of a token by mistake.
    let token = revoked.ok_or_else(|| Problem::new(Code::NoToken, "no token has this id"))?;
    Ok(Answer::json(200, &TokenResponse::from(token)))
}

pub(super) fn session<B: Backend>(call: &Call<'_, B>) -> Answer {
    let (needs_token, grant) = (call.front.gate.needs_tokens(), call.pass.grant.clone());
    Answer::json(200, &SessionResponse { needs_token, grant })
}

pub(super) fn log_in<B: Backend>(call: &Call<'_, B>) -> Result<Answer, Problem> {
    let cookie = call.front.gate.log_in(call.link, call.parts, Arc::clone(call.pass))?;
    Ok(session(call).with(SET_COOKIE, &cookie))
}

pub(super) fn log_out<B: Backend>(call: &Call<'_, B>) -> Answer {
    session(call).with(SET_COOKIE, &call.front.gate.log_out(call.link, call.parts))
}
