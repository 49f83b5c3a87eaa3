//! The text of a token or a session, and the hash that is stored in its place.

use crate::api::Fault;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The text of a token. `Debug` does not show it.
#[derive(Clone)]
pub struct Secret(String);

impl Secret {
    /// 256 random bits after a prefix.
    pub(crate) fn random(prefix: &str) -> Result<Self, Fault> {
        let mut bytes = [0; 32];
        let filled = SystemRandom::new().fill(&mut bytes);
        filled.map_err(|_| Fault::Unavailable("the system has no random bytes".into()))?;
        Ok(Self(format!("{prefix}{}", URL_SAFE_NO_PAD.encode(bytes))))
    }

    /// The text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    pub(crate) fn digest(&self) -> Digest {
        Digest::of(self.0.as_bytes())
    }
}

/// Reads a token that somebody else has made. A byte-order mark and space around it do not count.
impl FromStr for Secret {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim_start_matches('\u{feff}').trim();
        match (32..=512).contains(&text.len()) && text.bytes().all(|of| of.is_ascii_graphic()) {
            true => Ok(Self(text.to_owned())),
            false => Err("expected one token of 32 to 512 ASCII characters without spaces"),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The SHA-256 of a secret. A secret is random, so it needs no slow hash, and the time of a lookup tells nothing about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest([u8; 32]);

impl Digest {
    pub(crate) fn of(secret: &[u8]) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, secret).as_ref());
        Self(bytes)
    }

    /// Its first 16 hexadecimal digits. So whoever finds a token can tell which one to revoke.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{:016x}", self.number())
    }

    /// What a map has for the digest with this id.
    pub(crate) fn find<'a, T>(all: &'a BTreeMap<Self, T>, id: &str) -> Option<&'a T> {
        let mut least = [0; 32];
        least[..8].copy_from_slice(&u64::from_str_radix(id, 16).ok()?.to_be_bytes());
        all.range(Self(least)..)
            .next()
            .filter(|(digest, _)| digest.id() == id)
            .map(|(_, found)| found)
    }

    /// The same as a number.
    pub(crate) fn number(self) -> u64 {
        self.0.first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    /// It has the id of a token, and so its budget, but is not that token: it has neither its rights nor its end.
    pub(crate) fn with_number(number: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        Self(bytes)
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        URL_SAFE_NO_PAD.encode(digest.0)
    }
}

impl TryFrom<String> for Digest {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or("expected 32 bytes as base64url")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_the_start_of_the_sha_256() {
        // The first example of FIPS 180-2, appendix B.
        assert_eq!(Digest::of(b"abc").id(), "ba7816bf8f01cfea");
    }
}
