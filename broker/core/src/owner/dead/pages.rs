//! Opens the [pages of dead messages](crate::state::pages) that a command needs, before it is performed.

use super::{DeadLetters, Done, Sink};
use crate::api::{Fault, FoundState, QueueId, Seq};
use crate::bounds;
use crate::event::Place;
use crate::owner::command::{Command, Step, Which};
use crate::owner::deliver::Deliveries;
use crate::owner::publish::Publishes;
use crate::owner::shard::{Loaded, Mode, PagePin, Shard, Sources, Wanted, read_places};
use crate::share::short_of_memory;
use crate::state::Queue;
use crate::state::pages::{Change, Row, Summary};
use crate::state::position::TOPIC_BAND;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::time::Duration;

/// The most pages of one read.
const READ_MAX: usize = 16;
/// How long work in the background waits after a read has failed.
const AGAIN: Duration = Duration::from_secs(2);

/// Which dead messages a command looks at.
enum Need {
    /// In the order of their numbers.
    These(Vec<u64>),
    /// So many with numbers above the first. Those in memory reach to the second.
    Next(usize, Option<Seq>, Option<Seq>),
    /// Those of a search from this place on.
    From(Place),
    All,
}

impl Need {
    fn these(seqs: impl Iterator<Item = Seq>) -> Self {
        let mut seqs = Vec::from_iter(seqs.map(|seq| seq.0));
        seqs.sort_unstable();
        Self::These(seqs)
    }

    fn next(state: &Queue, after: Option<Seq>, count: usize) -> Self {
        Self::Next(count, after, state.dead(after).nth(count).map(|dead| dead.seq))
    }

    /// The rank of a page that may have such messages. The lowest is opened first.
    fn rank(&self, page: &Summary) -> Option<u64> {
        let (first, last) = (*page.seqs.start(), *page.seqs.end());
        let may_have = match self {
            Self::These(seqs) => {
                seqs.get(seqs.partition_point(|seq| *seq < first)).is_some_and(|seq| *seq <= last)
            }
            Self::Next(_, after, to) => {
                *after < Some(Seq(last)) && to.is_none_or(|to| first <= to.0)
            }
            Self::From(place) => page.from(*place).is_some_and(|all| all.contains(&place.offset.0)),
            Self::All => true,
        };
        may_have.then_some(first)
    }
}

/// A page's offset, and its rows unless it is damaged.
type Page = (Offset, Option<Vec<Row>>);

#[derive(Debug)]
pub(crate) struct PagesRead {
    queue: QueueId,
    pages: Result<Vec<Page>, String>,
    /// Their messages, if the queue has a unique key.
    messages: Vec<Loaded>,
    waiting: Waiting,
}

#[derive(Debug)]
enum Waiting {
    /// With the open pages that it needs too.
    Command(Command, Vec<PagePin>),
    /// Work in the background, which needs the page until then.
    Until(Duration),
}

impl DeadLetters {
    fn need(&self, queue: QueueId, state: &Queue, command: &Command) -> Option<Need> {
        Some(match command {
            Command::Dead(_, after, max, _) | Command::PeekDead(_, after, max, _) => {
                Need::next(state, *after, *max)
            }
            Command::Replay(_, _, at, _) => {
                Need::From(Place { band: TOPIC_BAND, offset: at.offset })
            }
            Command::Redrive(_, None, _) => Need::All,
            Command::Redrive(_, Some(seqs), _) => Need::these(seqs.iter().copied()),
            Command::PurgeDead(_, Some(seqs), _)
            | Command::RemoveMoved(_, seqs, _)
            | Command::Transfer(_, Step::Movable(Which::These(seqs, _), _)) => {
                Need::these(seqs.iter().copied())
            }
            Command::One(_, seq, _) if state.find(*seq).is_none() => Need::These(vec![seq.0]),
            Command::Search(_, from, None | Some(FoundState::Dead), _) => {
                Need::From(state.search_from(*from)?)
            }
            Command::Transfer(_, Step::Movable(Which::Dead(after), _)) => {
                Need::next(state, *after, bounds::redrive_candidates())
            }
            Command::Transfer(_, Step::Take(_)) => {
                let count = bounds::transfer_messages();
                Need::Next(count, None, self.movable(queue, state).nth(count).map(|(id, _)| id.seq))
            }
            Command::Transfer(_, Step::Begin(transfer, _)) => {
                Need::these(transfer.items.iter().map(|id| id.seq))
            }
            Command::Transfer(_, Step::Depart(_, _, items, _)) => {
                Need::these(items.iter().map(|item| item.id.seq))
            }
            _ => return None,
        })
    }

    /// Gives the command back, unless it has to wait for pages.
    pub(crate) fn open_pages_first(
        &self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        command: Command,
    ) -> Option<Command> {
        let Some(state) = shard.state.queue(queue) else { return Some(command) };
        let Some(need) = self.need(queue, state, &command) else { return Some(command) };
        let (pages, now) = (state.pages(), shard.time.elapsed());
        let needed = pages.iter().filter_map(|page| Some((need.rank(page)?, page.at())));
        let (open, mut closed): (Vec<_>, Vec<_>) = needed.partition(|(_, at)| pages.is_open(*at));
        let pins = open.into_iter().map(|(_, at)| shard.pages.pin((queue, at), now)).collect();
        if closed.is_empty()
            || matches!(need, Need::Next(..)) && planted!("closed_pages_are_skipped")
        {
            return Some(command);
        }
        closed.sort_unstable();
        closed.truncate(match need {
            Need::Next(count, ..) => (count / bounds::page_messages() + 1).min(READ_MAX),
            _ => READ_MAX,
        });
        // Redriven messages stay in memory until they are delivered.
        let entries = closed.len() * bounds::page_messages();
        if matches!(command, Command::Redrive(..))
            && shard.room_for_entries(queue, entries) < entries
        {
            if matches!(need, Need::All) && state.dead(None).next().is_some() {
                return Some(command);
            }
            let why = "the queue has used up its share of the memory; redrive more messages when workers have finished some";
            command.refuse(&short_of_memory(why.to_owned()).into());
            return None;
        }
        let pages = closed.into_iter().map(|(_, at)| at).collect();
        read(shard, queue, pages, Waiting::Command(command, pins));
        None
    }

    /// Opens one of the pages that work in the background wants, and closes those that nobody needs.
    pub(crate) fn tend_pages(&mut self, shard: &mut Shard<impl Sink>) {
        while !shard.pages.wanted.is_empty()
            && shard.takes_commands()
            && self.reads_at.is_some_and(|at| at <= shard.time.elapsed())
            && let Some(((queue, at), until)) = shard.pages.wanted.pop_first()
        {
            let Some(pages) = shard.state.queue(queue).map(Queue::pages) else { continue };
            if pages.is_open(at) {
                shard.pages.pin((queue, at), until);
            } else if pages.has(at) {
                self.reads_at = None;
                read(shard, queue, vec![at], Waiting::Until(until));
            }
        }
        shard.close_pages();
    }

    /// Gives the command that has waited, if it can go on.
    pub(super) fn pages_read(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        PagesRead { queue, pages, messages, waiting }: PagesRead,
    ) -> Option<Command> {
        let now = shard.time.elapsed();
        let is_loading = || Err("its shard is being loaded again".to_owned());
        let pages = if shard.mode == Mode::Running { pages } else { is_loading() };
        let until = if let Waiting::Until(until) = waiting { until } else { now };
        let opened = pages.map(|pages| {
            pages.into_iter().for_each(|(at, rows)| open(shard, queue, at, rows, until));
            publishes.note_keys_of_dead(shard, deliveries, queue, &messages);
            shard.charge(queue);
            shard.touch(queue);
        });
        match (waiting, opened) {
            (Waiting::Command(command, _pins), Ok(())) => return Some(command),
            (Waiting::Command(command, _), Err(why)) => {
                let why = format!("older dead messages cannot be read: {why}");
                command.refuse(&Fault::Unavailable(why.into()));
            }
            (Waiting::Until(_), Ok(())) => self.reads_at = Some(now),
            (Waiting::Until(_), Err(_)) => self.reads_at = Some(now + AGAIN),
        }
        None
    }
}

fn open(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    at: Offset,
    rows: Option<Vec<Row>>,
    until: Duration,
) {
    // It may have been recalled or deleted meanwhile, and its file freed.
    if !shard.state.queue(queue).is_some_and(|state| state.pages().has(at)) {
        return;
    }
    match rows {
        Some(rows) if shard.state.open_page(queue, at, &rows) => {
            shard.pages.pin((queue, at), until);
        }
        Some(rows) => shard.change_pages(queue, &Change::Recalled(at, rows)),
        None => {
            tracing::error!(log = %shard.side_log.name(), offset = at.0, "a list of dead messages is damaged; they count as missing");
            shard.change_pages(queue, &Change::Lost(at));
        }
    }
}

fn read(shard: &mut Shard<impl Sink>, queue: QueueId, mut pages: Vec<Offset>, waiting: Waiting) {
    // A redrive needs the keys, and only the messages have them.
    let has_keys = shard
        .queues
        .get(&queue)
        .is_some_and(|runtime| !runtime.meta.settings.unique_key.is_empty());
    pages.truncate(if has_keys { 1 } else { READ_MAX });
    let sources = shard.sources(queue);
    let work = shard.block(move || sources.map(|sources| read_all(&sources, &pages, has_keys)));
    shard.spawn(async move {
        let (pages, messages) = match work.await {
            Some(Some(Ok((pages, messages)))) => (Ok(pages), messages),
            Some(Some(Err(error))) => (Err(error.to_string()), Vec::new()),
            Some(None) | None => (Err("the queue is not open".to_owned()), Vec::new()),
        };
        Done::Pages(Box::new(PagesRead { queue, pages, messages, waiting }))
    });
}

/// Blocks.
fn read_all(
    sources: &Sources,
    pages: &[Offset],
    with_messages: bool,
) -> Result<(Vec<Page>, Vec<Loaded>), ReadError> {
    let pages = pages.iter().map(|at| Ok((*at, sources.read_page(*at)?)));
    let pages = pages.collect::<Result<Vec<_>, ReadError>>()?;
    let rows = pages.iter().filter(|_| with_messages).flat_map(|(_, rows)| rows).flatten();
    let read = read_places(sources, rows.map(Wanted::of_row).collect());
    read.error.map_or(Ok((pages, read.found)), Err)
}
