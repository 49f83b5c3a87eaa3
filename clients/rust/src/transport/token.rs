//! The access token, as the value of `Authorization`.

use super::tls::version;
use crate::error::Error;
use http::HeaderValue;
use parking_lot::Mutex;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

#[derive(Clone, Debug)]
pub(crate) enum Bearer {
    Fixed(HeaderValue),
    File(Arc<Mutex<Loaded>>),
}

#[derive(Debug)]
pub(crate) struct Loaded {
    path: PathBuf,
    version: Option<(SystemTime, u64)>,
    value: HeaderValue,
}

impl Bearer {
    pub(crate) fn fixed(token: &str) -> Result<Self, Error> {
        header(token).map(Self::Fixed)
    }

    pub(crate) fn file(path: PathBuf) -> Result<Self, Error> {
        let path = std::path::absolute(&path).unwrap_or(path);
        let version = version(&path);
        let value = read(&path).map_err(|error| {
            error.within(format_args!("cannot use the token file {}", path.display()))
        })?;
        Ok(Self::File(Arc::new(Mutex::new(Loaded { path, version, value }))))
    }

    /// While a file is missing or empty, its last token counts.
    pub(super) fn get(&self) -> HeaderValue {
        let mut loaded = match self {
            Self::Fixed(value) => return value.clone(),
            Self::File(loaded) => loaded.lock(),
        };
        let now = version(&loaded.path);
        if now.is_some()
            && now != loaded.version
            && let Ok(value) = read(&loaded.path)
        {
            (loaded.version, loaded.value) = (now, value);
        }
        loaded.value.clone()
    }

    /// None if it cannot change.
    pub(super) fn changing(&self) -> Option<HeaderValue> {
        matches!(self, Self::File(_)).then(|| self.get())
    }
}

#[allow(clippy::disallowed_methods, reason = "not a file of the storage engine")]
fn read(path: &Path) -> Result<HeaderValue, Error> {
    let mut bytes = Vec::new();
    // A device may have no end.
    let read =
        std::fs::File::open(path).and_then(|file| file.take(64 << 10).read_to_end(&mut bytes));
    read.map_err(|error| Error::invalid(&error))?;
    match encoding_rs::UTF_8.decode(&bytes) {
        (text, _, false) => header(&text),
        (_, encoding, true) => {
            Err(Error::invalid(&format!("the text is not valid {}", encoding.name())))
        }
    }
}

fn header(token: &str) -> Result<HeaderValue, Error> {
    let token = token.trim_matches(|of: char| of.is_whitespace() || of == '\u{feff}');
    match HeaderValue::try_from(format!("Bearer {token}")) {
        Ok(mut value) if !token.is_empty() && token.is_ascii() => {
            // `Debug` does not show it then.
            value.set_sensitive(true);
            Ok(value)
        }
        _ => Err(Error::invalid(&"the token is empty, or is not one line of ASCII")),
    }
}
