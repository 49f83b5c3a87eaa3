//! Bodies of requests: bounded in size, memory and time, and what is done with those that are refused.

use super::error::{Code, Problem};
use super::options::Timers;
use crate::api::{Fault, PAYLOAD_CEILING, PAYLOAD_MAX};
use crate::service::{Budget, BudgetPart, Error, Hold};
use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http::header::EXPECT;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use plimsoll_broker_core::share::Tenant;
use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The most bytes of a body that is no publish.
pub(super) const JSON_MAX: usize = 256 << 10;
/// The most bytes of a publish of many.
pub(super) const LINES_MAX: usize = 4 << 20;
/// A refused body up to this is read, so that the connection can be used again.
const DRAIN_MAX: u64 = 256 << 10;
/// The same for a stream among others: there are clients that send to the end before they look at their answer, and
/// wait for room that an ended stream does not give.
const DRAIN_STREAM_MAX: u64 = 68 << 20;
/// How long the answer waits for the rest of a refused body that does not say its length: most of them are there already.
const DRAIN_UNKNOWN: Duration = Duration::from_millis(250);
/// A body of unknown length takes memory in such steps.
const STEP: usize = 64 << 10;

/// What a route takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Takes {
    /// One payload of at most so many bytes.
    Payload(usize),
    /// Lines of JSON, each with a payload.
    Lines,
    /// The same, where a payload may have so many bytes.
    LongLines(usize),
    /// Anything else.
    Json,
}

impl Takes {
    pub(super) const fn lines(payload_max: usize) -> Self {
        if payload_max > PAYLOAD_CEILING { Self::LongLines(payload_max) } else { Self::Lines }
    }

    /// Whether a body of this length, or of an unknown one, may need the memory for large messages.
    pub(super) fn is_large(self, len: Option<u64>) -> bool {
        let len = len.unwrap_or(self.max() as u64);
        match self {
            Self::Payload(_) => len > PAYLOAD_MAX as u64,
            Self::LongLines(_) => len > PAYLOAD_CEILING as u64,
            Self::Lines | Self::Json => false,
        }
    }

    pub(super) const fn max(self) -> usize {
        match self {
            Self::Payload(max) => max,
            Self::Lines => LINES_MAX,
            // JSON doubles a text of quotation marks.
            Self::LongLines(max) => LINES_MAX + 2 * max,
            Self::Json => JSON_MAX,
        }
    }

    pub(super) const fn part(self) -> BudgetPart {
        match self {
            Self::Payload(_) | Self::Lines | Self::LongLines(_) => BudgetPart::Publish,
            Self::Json => BudgetPart::Others,
        }
    }

    /// Memory that so many bytes take: lines are there twice while they are parsed.
    pub(super) const fn weight(self, bytes: usize) -> u64 {
        match self {
            Self::Lines | Self::LongLines(_) => bytes as u64 * 2,
            Self::Payload(_) | Self::Json => bytes as u64,
        }
    }

    /// Refuses a body that says that it is too long, and gives its length if that is known.
    pub(super) fn check(self, len: Option<u64>) -> Result<Option<usize>, Problem> {
        let Some(len) = len else { return Ok(None) };
        let fits = usize::try_from(len).ok().filter(|len| *len <= self.max());
        fits.map(Some).ok_or_else(|| self.too_large(len, false))
    }

    /// A body of so many bytes, or of more where that is all that is known of it.
    pub(super) fn too_large(self, len: u64, or_more: bool) -> Problem {
        let max = self.max() as u64;
        let or_more = if or_more { " or more" } else { "" };
        let setting = if self == Self::Json {
            ""
        } else {
            " (by the queue's max_payload_bytes, or else broker.payload_max)"
        };
        let message =
            format!("the body has {len} bytes{or_more}, at most {max} are allowed{setting}");
        match self {
            Self::Payload(_) if or_more.is_empty() => Fault::PayloadTooLarge { len, max }.into(),
            Self::Payload(_) => {
                Problem { message: message.into(), ..Fault::PayloadTooLarge { len, max }.into() }
            }
            Self::Lines | Self::LongLines(_) | Self::Json => {
                Problem::new(Code::BodyTooLarge, message)
            }
        }
    }
}

pub(super) fn too_slow() -> Problem {
    Problem::new(Code::BodyTooSlow, "the body came too slowly")
}

/// The body of a request from a connection, or from a page.
pub(super) type RequestBody = Sent<Either<Incoming, Full<Bytes>>>;

/// A body that a client sends.
pub(super) trait Source: Body<Data = Bytes, Error: Display> + Unpin {}

impl<B: Body<Data = Bytes, Error: Display> + Unpin> Source for B {}

/// A body that remembers its end. A chunked one does not by itself, and its connection was taken for one with bytes unread.
#[derive(Debug)]
pub(super) struct Sent<B> {
    body: B,
    ended: bool,
}

impl<B> Sent<B> {
    pub(super) const fn new(body: B) -> Self {
        Self { body, ended: false }
    }
}

impl<B: Body + Unpin> Body for Sent<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        self.ended |= matches!(polled, Poll::Ready(None));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reads a body to its end. What it takes of the budget comes with it, to be kept as long as the bytes.
///
/// # Errors
/// 413 and 429 where a length says so, before a byte is read, and else as soon as it is known; 408; 400 where it ends early.
pub(super) async fn read(
    from: &mut impl Source,
    takes: Takes,
    (budget, tenant, conceal): (&Budget, &Tenant, &(dyn Fn(Error) -> Error + Sync)),
    timers: &Timers,
) -> Result<(Bytes, Hold), Problem> {
    let mut hold = Hold::default();
    if from.is_end_stream() {
        return Ok((Bytes::new(), hold));
    }
    let max = takes.max();
    let len = takes.check(from.size_hint().exact())?;
    let first = match (len, takes.part()) {
        (Some(len), _) => len,
        (None, BudgetPart::Publish) => STEP.min(max),
        // Who may wait takes all at once: two that hold a part and wait for the rest would wait for each other.
        (None, BudgetPart::Others | BudgetPart::Answers) => max,
    };
    budget
        .cover_for(tenant, takes.part(), &mut hold, takes.weight(first))
        .await
        .map_err(conceal)?;
    let whole = Instant::now() + timers.body;
    let mut body = BytesMut::with_capacity(len.unwrap_or(STEP.min(max)));
    loop {
        let until = whole.min(Instant::now() + timers.body_idle);
        let Ok(frame) = timeout_at(until, from.frame()).await else { return Err(too_slow()) };
        let frame = match frame {
            None => break,
            Some(Ok(frame)) => frame,
            Some(Err(error)) => {
                return Err(Problem::invalid(format!("the body ended early: {error}")));
            }
        };
        // Trailers say nothing here.
        let Ok(data) = frame.into_data() else { continue };
        let then = body.len() + data.len();
        if then > max {
            return Err(takes.too_large(then as u64, true));
        }
        if len.is_none() {
            let wanted = takes.weight(then.next_multiple_of(STEP).min(max));
            budget.cover_for(tenant, takes.part(), &mut hold, wanted).await.map_err(conceal)?;
        }
        body.extend_from_slice(&data);
    }
    Ok((body.freeze(), hold))
}

/// Reads what is left of a refused body, and throws it away. `false` where the connection must end instead: the body is long or
/// slow, or waits for a `100 Continue` that it will not get.
pub(super) async fn drain(
    from: &mut impl Source,
    headers: &HeaderMap,
    multiplexed: bool,
    timers: &Timers,
) -> bool {
    if from.is_end_stream() {
        return true;
    }
    let max = if multiplexed { DRAIN_STREAM_MAX } else { DRAIN_MAX };
    let known = from.size_hint().exact();
    if known.is_some_and(|left| left > max) || headers.contains_key(EXPECT) {
        return false;
    }
    let rest = async {
        let mut read = 0;
        while let Some(frame) = from.frame().await {
            let Ok(frame) = frame else { return false };
            read += frame.data_ref().map_or(0, |data| data.len() as u64);
            if read > max {
                return false;
            }
        }
        true
    };
    let time = if known.is_some() { timers.drain } else { timers.drain.min(DRAIN_UNKNOWN) };
    timeout(time, rest).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{Full, StreamBody};
    use std::convert::Infallible;
    use std::convert::identity;

    type Piece = Result<Frame<Bytes>, Infallible>;

    /// A body without a length, whose pieces come so far apart.
    fn pieces(count: usize, len: usize, apart: Duration) -> impl Source {
        let pieces = futures_util::stream::unfold(0, move |at| async move {
            if at == count {
                return None;
            }
            tokio::time::sleep(apart).await;
            let piece: Piece = Ok(Frame::data(Bytes::from(vec![b'x'; len])));
            Some((piece, at + 1))
        });
        StreamBody::new(Box::pin(pieces))
    }

    async fn read_with(mut from: impl Source, takes: Takes, budget: &Budget) -> Result<usize, u16> {
        let read = read(&mut from, takes, (budget, &None, &identity), &Timers::default()).await;
        read.map(|(bytes, _)| bytes.len()).map_err(|problem| problem.code.status())
    }

    #[tokio::test]
    async fn a_body_is_bounded_with_and_without_a_length() {
        let budget = Budget::new(Some(16 << 20), 0);
        for (takes, max) in [
            (Takes::Payload(PAYLOAD_MAX), PAYLOAD_MAX),
            (Takes::Json, JSON_MAX),
            (Takes::Lines, LINES_MAX),
        ] {
            let known = |len| Full::new(Bytes::from(vec![0; len]));
            assert_eq!(read_with(known(max), takes, &budget).await, Ok(max));
            assert_eq!(read_with(known(max + 1), takes, &budget).await, Err(413));
            let step = 1 << 15;
            let unknown = |count| pieces(count, step, Duration::ZERO);
            assert_eq!(read_with(unknown(max / step), takes, &budget).await, Ok(max));
            assert_eq!(read_with(unknown(max / step + 1), takes, &budget).await, Err(413));
        }
        assert_eq!(budget.free(), budget.max());
    }

    #[tokio::test]
    async fn memory_is_taken_before_a_byte_is_read() {
        let budget = Budget::new(Some(100 << 10), 0);
        let mut long = Full::new(Bytes::from(vec![0; 101 << 10]));
        let refused = read(
            &mut long,
            Takes::Payload(PAYLOAD_MAX),
            (&budget, &None, &identity),
            &Timers::default(),
        )
        .await;
        // The budget is as large as there is: one body may take all of it, two may not.
        assert!(refused.is_ok());
        let (_, hold) = refused.unwrap();
        let mut next = Full::new(Bytes::from(vec![0; 1]));
        let refused = read(
            &mut next,
            Takes::Payload(PAYLOAD_MAX),
            (&budget, &None, &identity),
            &Timers::default(),
        )
        .await;
        assert_eq!(refused.map(drop).map_err(|problem| problem.code.status()), Err(429));
        assert_eq!(next.size_hint().exact(), Some(1), "nothing was read");
        drop(hold);
        assert_eq!(
            read_with(pieces(4, 30 << 10, Duration::ZERO), Takes::Payload(PAYLOAD_MAX), &budget)
                .await,
            Ok(120 << 10)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_ends_whatever_it_does() {
        let budget = Budget::new(None, 0);
        let seconds = Duration::from_secs;
        assert_eq!(read_with(pieces(3, 9, seconds(9)), Takes::Json, &budget).await, Ok(27));
        assert_eq!(read_with(pieces(3, 9, seconds(11)), Takes::Json, &budget).await, Err(408));
        // A byte now and then does not hold memory for ever.
        assert_eq!(read_with(pieces(100, 1, seconds(9)), Takes::Json, &budget).await, Err(408));
        assert_eq!(budget.free(), budget.max());
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_body_is_thrown_away_where_that_is_cheap() {
        let timers = Timers::default();
        let none = HeaderMap::new();
        let known = |len| Full::new(Bytes::from(vec![0; len]));
        assert!(drain(&mut known(0), &none, false, &timers).await);
        assert!(drain(&mut known(256 << 10), &none, false, &timers).await);
        assert!(!drain(&mut known((256 << 10) + 1), &none, false, &timers).await);
        assert!(drain(&mut known(68 << 20), &none, true, &timers).await);
        assert!(!drain(&mut known((68 << 20) + 1), &none, true, &timers).await);
        let unknown = |count, apart| pieces(count, 1 << 10, Duration::from_millis(apart));
        assert!(drain(&mut unknown(256, 0), &none, false, &timers).await);
        assert!(!drain(&mut unknown(257, 0), &none, false, &timers).await);
        assert!(drain(&mut unknown(2, 100), &none, false, &timers).await);
        assert!(!drain(&mut unknown(3, 100), &none, false, &timers).await, "too slow");
        let expects = HeaderMap::from_iter([(EXPECT, "100-continue".parse().unwrap())]);
        assert!(!drain(&mut known(5), &expects, false, &timers).await);
    }
}
