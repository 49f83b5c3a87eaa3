//! Pages, and the events about them, as bytes.

use super::super::balance::Cause;
use super::super::tracked::{State, Tracked};
use crate::api::{Band, Seq};
use crate::event::wire::{self, Reader};
use crate::event::{BadEvent, ERROR_MAX, Place, codec};
use plimsoll::Offset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Of a [`Change`] in the event log, and of a [`Summary`] in a snapshot.
pub(crate) const KIND: u64 = 0x0e;
/// What a record takes beside its message.
const OVERHEAD: u64 = 128;

const STORED: u8 = 0;
const RECALLED: u8 = 1;
const DELETED: u8 = 2;
const LOST: u8 = 3;

/// All that the state knows of a dead message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) place: Place,
    pub(crate) relocated: Option<Offset>,
    pub(in crate::state) entry: Tracked,
    pub(in crate::state) error: Option<Box<str>>,
}

impl Row {
    pub(crate) const fn seq(&self) -> Seq {
        self.entry.seq
    }
}

/// The content of a page.
pub(crate) fn encode(rows: &[Row]) -> Vec<u8> {
    let (mut out, mut before, mut last_error) = (Vec::new(), [0; 4], &None);
    for Row { place, relocated, entry, error } in rows {
        let State::Dead(reason) = entry.state else { continue };
        place.band.put(&mut out);
        let near = [place.offset.0, entry.seq.0, entry.first_ms, entry.at_ms];
        before.into_iter().zip(near).for_each(|(old, new)| wire::put_step(&mut out, old, new));
        for number in [entry.bytes, entry.attempts, entry.spent] {
            wire::put_number(&mut out, number.into());
        }
        wire::put_number(&mut out, relocated.map_or(0, |at| at.0.wrapping_add(1)));
        out.extend([codec::reason_code(reason), u8::from(error != last_error)]);
        if error != last_error {
            wire::put_text(&mut out, error.as_deref());
        }
        (before, last_error) = (near, error);
    }
    out
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Vec<Row>, BadEvent> {
    let (mut from, mut rows) = (Reader::new(bytes), Vec::new());
    let (mut near, mut error) = ([0; 4], None);
    while from.left() > 0 {
        let band = codec::band(&mut from)?;
        for number in &mut near {
            *number = from.step(*number)?;
        }
        let [offset, seq, first_ms, at_ms] = near;
        let (bytes, attempts, spent) = (from.small()?, from.small()?, from.small()?);
        let relocated = from.number()?.checked_sub(1).map(Offset);
        let reason = codec::reason(from.byte()?).filter(|_| spent <= attempts);
        let state = State::Dead(reason.ok_or_else(|| from.bad("no dead message"))?);
        if from.flag()? {
            error = from.text(ERROR_MAX)?;
        }
        let (new, redriven) = (Tracked::new(Seq(seq), bytes, state), spent > 0);
        let entry = Tracked { first_ms, at_ms, attempts, spent, redriven, ..new };
        let place = Place { band, offset: Offset(offset) };
        rows.push(Row { place, relocated, entry, error: error.clone() });
    }
    Ok(rows)
}

/// An event. A page is named by its offset in the side log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// These messages are in a page now.
    Stored(Offset, Vec<Row>),
    /// The messages of a page have ordinary entries again.
    Recalled(Offset, Vec<Row>),
    Deleted(Vec<Offset>, Cause),
    /// The page is damaged, so its messages count as missing.
    Lost(Offset),
}

impl Change {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (code, pages, rest) = match self {
            Self::Stored(at, rows) => (STORED, &[*at][..], encode(rows)),
            Self::Recalled(at, rows) => (RECALLED, &[*at][..], encode(rows)),
            Self::Deleted(all, cause) => {
                (DELETED, &all[..], vec![codec::reason_code(cause.as_reason())])
            }
            Self::Lost(at) => (LOST, &[*at][..], Vec::new()),
        };
        let mut out = vec![code];
        wire::put_list(&mut out, pages, |out, at| wire::put_number(out, at.0));
        out.extend(rest);
        out
    }

    /// None for another kind, and for what a later version has written.
    pub(crate) fn decode(kind: u64, bytes: &[u8]) -> Option<Self> {
        let mut from = Reader::new(bytes);
        let code = from.byte().ok().filter(|_| kind == KIND)?;
        let pages = from.list(1, |from| from.number().map(Offset)).ok()?;
        Some(match (code, &pages[..], from.take(from.left()).ok()?) {
            (STORED, &[at], rows) => Self::Stored(at, decode(rows).ok()?),
            (RECALLED, &[at], rows) => Self::Recalled(at, decode(rows).ok()?),
            (DELETED, _, &[why]) => Self::Deleted(pages, Cause::of_removal(codec::reason(why)?)),
            (LOST, &[at], []) => Self::Lost(at),
            _ => return None,
        })
    }
}

/// What memory and snapshots have of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Its offset in the side log.
    pub(super) at: u64,
    pub(super) count: u64,
    pub(super) bytes: u64,
    pub(crate) seqs: RangeInclusive<u64>,
    pub(crate) died_ms: RangeInclusive<u64>,
    /// The offsets at which its messages were published.
    pub(crate) lanes: Vec<(Band, RangeInclusive<u64>)>,
    /// For each log that it needs: the first offset, and about how many bytes. None stands for the side log.
    pub(super) keeps: Vec<(Option<Band>, u64, u64)>,
}

fn span(numbers: impl Iterator<Item = u64> + Clone) -> RangeInclusive<u64> {
    numbers.clone().min().unwrap_or(0)..=numbers.max().unwrap_or(0)
}

impl Summary {
    pub(super) fn new(at: Offset, rows: &[Row]) -> Self {
        let mut lanes = BTreeMap::<_, Vec<_>>::new();
        let mut keeps = BTreeMap::from([(None, (at.0, OVERHEAD * rows.len() as u64 / 4))]);
        for Row { place, relocated, entry, .. } in rows {
            lanes.entry(place.band).or_default().push(place.offset.0);
            let (log, at) = relocated.map_or((Some(place.band), place.offset), |at| (None, at));
            let (first, bytes) = keeps.entry(log).or_insert((at.0, 0));
            (*first, *bytes) = (at.0.min(*first), *bytes + u64::from(entry.bytes) + OVERHEAD);
        }
        Self {
            at: at.0,
            count: rows.len() as u64,
            bytes: rows.iter().map(|row| u64::from(row.entry.bytes)).sum(),
            seqs: span(rows.iter().map(|row| row.entry.seq.0)),
            died_ms: span(rows.iter().map(|row| row.entry.at_ms)),
            lanes: lanes.iter().map(|(band, all)| (*band, span(all.iter().copied()))).collect(),
            keeps: keeps.into_iter().map(|(log, (first, bytes))| (log, first, bytes)).collect(),
        }
    }

    pub(crate) const fn at(&self) -> Offset {
        Offset(self.at)
    }

    /// The offsets of its messages in a lane, if some are at this place or behind it.
    pub(crate) fn from(&self, place: Place) -> Option<&RangeInclusive<u64>> {
        let (_, offsets) = self.lanes.iter().find(|(band, _)| *band == place.band)?;
        (*offsets.end() >= place.offset.0).then_some(offsets)
    }

    pub(in crate::state) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let put_span = |out: &mut Vec<u8>, span: &RangeInclusive<u64>| {
            wire::put_number(out, *span.start());
            wire::put_step(out, *span.start(), *span.end());
        };
        for number in [self.at, self.count, self.bytes] {
            wire::put_number(&mut out, number);
        }
        put_span(&mut out, &self.seqs);
        put_span(&mut out, &self.died_ms);
        wire::put_list(&mut out, &self.lanes, |out, (band, offsets)| {
            band.put(out);
            put_span(out, offsets);
        });
        wire::put_list(&mut out, &self.keeps, |out, (log, first, bytes)| {
            out.push(log.is_some().into());
            log.iter().for_each(|band| band.put(out));
            wire::put_number(out, *first);
            wire::put_number(out, *bytes);
        });
        out
    }

    pub(in crate::state) fn decode(mut from: Reader<'_>) -> Result<Self, BadEvent> {
        let span = |from: &mut Reader<'_>| {
            let start = from.number()?;
            Ok(start..=from.step(start)?)
        };
        let (at, count, bytes) = (from.number()?, from.small()?.into(), from.number()?);
        let (seqs, died_ms) = (span(&mut from)?, span(&mut from)?);
        let lanes = from.list(3, |from| Ok((codec::band(from)?, span(from)?)))?;
        let keeps = from.list(3, |from| {
            let log = from.flag()?.then(|| codec::band(from)).transpose()?;
            Ok((log, from.number()?, from.number()?))
        })?;
        from.end().map(|()| Self { at, count, bytes, seqs, died_ms, lanes, keeps })
    }
}
