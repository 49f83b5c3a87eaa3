//! The engine logs behind a mirror. All calls block.
//!
//! An engine log begins at offset 0, and a copy may begin later. So each has a *base* that is added to its offsets. Unless that is 0, it
//! is a part of the name: `NAME_BASE`.

use super::logs::{Held, Name};
use super::op::Record;
use super::{Layout, Mirror};
use crate::id::ShardId;
use plimsoll::error::{AppendError, OpenError};
use plimsoll::permit::Decision;
use plimsoll::{LogName, LogOptions, Node, Offset, Ticket, WriteClass};
use std::collections::BTreeMap;

/// The most bytes of one append, but for its last record. The engine takes 2 MiB.
const BATCH: u64 = 1 << 20;
/// About what the engine adds to a record.
const OVERHEAD: u64 = 32;

/// The engine log of a mirrored one.
#[derive(Clone, Debug)]
pub(super) struct Local {
    pub(super) log: plimsoll::Log,
    pub(super) base: u64,
    /// All before it is durable.
    pub(super) end: u64,
}

impl Local {
    fn new(log: plimsoll::Log, base: u64) -> Self {
        Self { end: base + log.durable().0, log, base }
    }

    pub(super) fn head(&self) -> u64 {
        self.base + self.log.head().0
    }

    pub(super) fn is_damaged(&self) -> bool {
        matches!(self.log.stopped(), Some(plimsoll::error::Stopped::Damaged(_)))
    }

    /// A sentence, if its oldest files are gone too early.
    pub(super) fn lacks_start(&self, held: &Held) -> Option<String> {
        let (floor, head) = (held.floor, self.head());
        (floor < head.min(held.tail_start()))
            .then(|| format!("this node lacks records {floor} to {head} of {}", self.log.name()))
    }

    pub(super) fn check_whole(&self) -> Result<(), String> {
        let (log, name) = (&self.log, self.log.name());
        if let Some(why) = log.stopped() {
            return Err(format!("{name}: {why}"));
        }
        // A gap ends where a file begins.
        let bases =
            log.segments().into_iter().map(|file| file.base).filter(|base| *base > log.head());
        match bases
            .map(|base| Offset(base.0 - 1))
            .chain([log.head()])
            .find_map(|at| log.read_from(at).err())
        {
            Some(why) => Err(format!("{name} has a gap: {why}")),
            None => Ok(()),
        }
    }
}

/// Of the name of an engine log: the name of its mirrored log, and the base that is added to its offsets.
#[must_use]
pub fn parse(name: &str) -> (&str, u64) {
    let based = name.rsplit_once('_').and_then(|(name, base)| Some((name, base.parse().ok()?)));
    based.unwrap_or((name, 0))
}

fn open(engine: &Node, layout: Layout, name: &str, base: u64) -> Result<Local, String> {
    let full = if base == 0 { name.to_owned() } else { format!("{name}_{base}") };
    let mut options = LogOptions::default();
    options.small = (layout.is_small)(name);
    // The broker plans its reserve with the plain sizes of the small logs.
    (options.use_reserve, options.compress) = (options.small, !options.small);
    let log = engine.open_log(&LogName::new(&full).map_err(|why| why.to_string())?, options);
    Ok(Local::new(log.map_err(|why| format!("{full}: {why}"))?, base))
}

fn delete(engine: &Node, name: &LogName) -> Result<(), String> {
    match engine.delete_log(name) {
        Ok(()) | Err(OpenError::Missing(_)) => Ok(()),
        Err(why) => Err(format!("{name}: {why}")),
    }
}

pub(super) fn open_all(
    engine: &Node,
    layout: Layout,
) -> Result<BTreeMap<ShardId, BTreeMap<Name, Local>>, String> {
    let names = engine.logs().map_err(|why| why.to_string())?;
    let mut found: Vec<_> = names.iter().map(|full| (parse(full.as_str()), full)).collect();
    found.sort();
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    for same in found.chunk_by(|one, next| one.0.0 == next.0.0) {
        let Some((((name, base), _), replaced)) = same.split_last() else { continue };
        let Some(shard) = (layout.shard_of)(name) else { continue };
        // A crash came between the making of a log and the deletion of the one before it.
        replaced.iter().try_for_each(|(_, full)| delete(engine, full))?;
        all.entry(shard).or_default().insert((*name).into(), open(engine, layout, name, *base)?);
    }
    Ok(all)
}

/// The caller of each of these holds [`Mirror::writing`].
impl Mirror {
    /// The engine log that takes the records from `from` on, or from its own end if that is later. All before `from` must be in it, or
    /// truncated by a committed entry.
    pub(super) fn local_for(&self, name: &Name, from: u64) -> Result<Local, String> {
        let old = self.state().locals.get(name).cloned();
        let base = old.as_ref().filter(|old| old.end >= from).map_or(from, |old| old.base);
        // This opens it again if it has failed.
        let local = open(&self.engine, self.layout, name, base)?;
        self.state().locals.insert(name.clone(), local.clone());
        if let Some(old) = old.filter(|old| old.base != base) {
            delete(&self.engine, old.log.name())?;
        }
        local.log.stopped().map_or(Ok(local), |why| Err(format!("{name}: {why}")))
    }

    /// Stages records that begin at `first`, but for those that the log has. The last ticket stands for all.
    pub(super) fn stage(
        &self,
        name: &str,
        local: &Local,
        first: u64,
        records: &[Record],
    ) -> Result<Option<Ticket>, String> {
        // Messages may wait for room. What frees room must not.
        let is_small = (self.layout.is_small)(name);
        let class = if is_small { WriteClass::Acknowledge } else { WriteClass::Replicate };
        let end = local.base + local.log.tail().0;
        let mut rest = (first..).zip(records).skip_while(|(offset, _)| *offset < end).peekable();
        let mut ticket = None;
        while rest.peek().is_some() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some((offset, record)) = rest.next_if(|_| bytes < BATCH) {
                bytes += OVERHEAD + record.size();
                batch.push(plimsoll::Record {
                    offset: Offset(offset - local.base),
                    millis: record.millis,
                    headers: record.content().headers.to_vec(),
                    payload: record.content().payload.to_vec(),
                });
            }
            let staged = loop {
                let permit = match local.log.admit(class, bytes) {
                    Decision::Admit(permit) | Decision::Delay { permit, .. } => permit,
                    Decision::Refuse(why) => return Err(format!("{name}: {}", why.detail)),
                };
                match local.log.append_copies(permit, &batch) {
                    Err(AppendError::Permit(plimsoll::permit::PermitError::Expired)) => {}
                    staged => break staged.map_err(|why| format!("{name}: {why}"))?,
                }
            };
            ticket.insert(staged).start();
        }
        Ok(ticket)
    }

    /// Waits for what was staged, and drops from memory what is durable.
    pub(super) fn finish(&self, name: &str, ticket: Option<Ticket>) -> Result<(), String> {
        let result = ticket.map(Ticket::wait).transpose();
        let state = &mut *self.state();
        if let Some(local) = state.locals.get_mut(name) {
            local.end = local.base + local.log.durable().0;
            let held = state.logs.as_mut().and_then(|logs| logs.all.get_mut(name));
            held.into_iter().for_each(|held| held.forget_before(local.end));
        }
        result.map(drop).map_err(|why| format!("{name}: {why}"))
    }

    /// Deletes an engine log, if `is_unwanted` still says so.
    pub(super) fn delete(
        &self,
        name: &Name,
        is_unwanted: impl Fn(&super::State) -> bool,
    ) -> Result<(), String> {
        let mut state = self.state();
        let Some(local) = state.locals.get(name).filter(|_| is_unwanted(&state)).cloned() else {
            return Ok(());
        };
        // Nobody counts on it from here on, and a retired copy still sees that it is there.
        state.locals.insert(name.clone(), Local { end: 0, ..local.clone() });
        drop(state);
        delete(&self.engine, local.log.name())?;
        let mut state = self.state();
        state.locals.remove(name);
        state.damage.remove(name);
        Ok(())
    }
}
