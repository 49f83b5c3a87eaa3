//! Questions and answers on a [visit](super::Visit): each in postcard's format, with its length before it.

use crate::wire::{self, ENTRY_MAX};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Sends one.
///
/// # Errors
/// Of the connection.
pub async fn send(to: &mut (impl AsyncWrite + Unpin), value: &impl Serialize) -> io::Result<()> {
    let mut bytes = wire::encode(value, vec![0; 4]);
    let len = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&len.to_le_bytes());
    to.write_all(&bytes).await?;
    to.flush().await
}

/// Reads one.
///
/// # Errors
/// Of the connection, or it is too long, or something else.
pub async fn receive<T: DeserializeOwned>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let len = from.read_u32_le().await? as usize;
    if len > ENTRY_MAX {
        return Err(io::Error::other(format!("{len} bytes are too many for one part")));
    }
    let mut bytes = vec![0; len];
    from.read_exact(&mut bytes).await?;
    wire::decode("a part", &bytes).map_err(io::Error::other)
}
