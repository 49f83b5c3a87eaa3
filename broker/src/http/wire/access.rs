//! Tokens, sessions and settings as they are shown.

use crate::access::{Grant, Token};
use crate::api::Setting;
use serde::Serialize;

/// A token without its text.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Token"))]
pub(in crate::http) struct TokenResponse {
    /// The first 16 hexadecimal digits of the SHA-256 of its text.
    pub(in crate::http) id: String,
    pub(in crate::http) created_ms: u64,
    #[serde(flatten)]
    pub(in crate::http) grant: Grant,
}

impl From<Token> for TokenResponse {
    fn from(token: Token) -> Self {
        Self { id: token.sha256.id(), created_ms: token.created_ms, grant: token.grant }
    }
}

/// A new token.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "CreatedToken"))]
pub(in crate::http) struct CreatedResponse {
    /// Its text, which is shown only here.
    pub(in crate::http) token: String,
    /// Until now requests needed no token.
    pub(in crate::http) first: bool,
    #[serde(flatten)]
    pub(in crate::http) stored: TokenResponse,
}

/// All tokens.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Tokens"))]
pub(in crate::http) struct TokensResponse {
    pub(in crate::http) tokens: Vec<TokenResponse>,
}

/// What the caller may do.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Session"))]
pub(in crate::http) struct SessionResponse {
    /// Whether this broker asks for tokens.
    pub(in crate::http) needs_token: bool,
    #[serde(flatten)]
    pub(in crate::http) grant: Grant,
}

/// All settings.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Settings"))]
pub(in crate::http) struct SettingsResponse {
    pub(in crate::http) settings: Vec<Setting>,
}
