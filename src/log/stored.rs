//! The ways to store a replacement, so that the replacements of damaged records fill exactly their place. Pure.

use super::Record;
use crate::format::compressed::{self, Dictionary, FRONT_LEN, PLAIN};
use crate::format::record::record_len;
use crate::segment::{Body, Examined};

/// A record's body as a file has it.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) flags: u16,
    pub(super) headers: Vec<u8>,
    pub(super) payload: Vec<u8>,
}

impl Stored {
    pub(super) fn plain(record: &Record) -> Self {
        Self { flags: PLAIN, headers: record.headers.clone(), payload: record.payload.clone() }
    }

    pub(super) fn compressed(record: &Record, dictionary: Option<&Dictionary>) -> Option<Self> {
        let mut scratch =
            vec![0; compressed::scratch_len(record.headers.len() + record.payload.len())];
        let (flags, payload) =
            compressed::encode((&record.headers, &record.payload), dictionary, &mut scratch)?;
        Some(Self { flags, headers: Vec::new(), payload: payload.to_vec() })
    }

    /// For a record that differs from a decompressed one at most in its first bytes. Another version of LZ4 might need more space for it.
    pub(super) fn with_block_of(damaged: &Examined, record: &Record) -> Option<Self> {
        let header = damaged.parsed.header;
        let [old, new] = [[&damaged.headers, &damaged.payload], [&record.headers, &record.payload]]
            .map(|[headers, payload]| [headers.as_slice(), payload].concat());
        if header.flags == PLAIN
            || damaged.body == Body::Damaged
            || old.get(FRONT_LEN..)? != new.get(FRONT_LEN..)?
        {
            return None;
        }
        let mut headers = damaged.stored.clone();
        let mut payload = headers.split_off(header.headers_len.into());
        compressed::put_front(&mut payload, &new[..FRONT_LEN], (&record.headers, &record.payload))?;
        Some(Self { flags: header.flags, headers, payload })
    }

    /// With its header and its padding.
    pub(super) fn len(&self) -> u64 {
        record_len(self.headers.len(), self.payload.len())
    }
}

/// Chooses of each record its shortest or its plain form, so that all fit into `room` bytes, and fill them if that `is_exact`.
pub(super) fn fill(forms: Vec<(Stored, Stored)>, room: u64, is_exact: bool) -> Option<Vec<Stored>> {
    let mut free = room.checked_sub(forms.iter().map(|(shortest, _)| shortest.len()).sum())?;
    let choose = |(shortest, plain): (Stored, Stored)| match free
        .checked_sub(plain.len() - shortest.len())
    {
        Some(left) => {
            free = left;
            plain
        }
        None => shortest,
    };
    let mut chosen = Vec::from_iter(forms.into_iter().map(choose));
    // The stored headers of a compressed record mean nothing, so they can take up the rest.
    for stored in chosen.iter_mut().filter(|stored| is_exact && stored.flags != PLAIN) {
        let more =
            usize::try_from(free).ok()?.min((usize::from(u16::MAX) - stored.headers.len()) / 8 * 8);
        stored.headers.resize(stored.headers.len() + more, 0);
        free -= more as u64;
    }
    (free == 0 || !is_exact).then_some(chosen)
}
