//! Futures and tasks whose types are erased, so that their code is compiled once.

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::task::{JoinError, JoinHandle};

/// What a function returns in place of being `async`, if other crates reach it and it does not run for each message. An `async fn`
/// is compiled again in each crate that awaits it, with all that it awaits or spawns, and with that crate's optimisation.
///
/// The mutex is never locked. It keeps what holds this future `Sync`.
#[must_use = "it does nothing unless it is awaited"]
pub(crate) struct Boxed<'a, T>(Mutex<BoxFuture<'a, T>>);

pub(crate) fn boxed<'a, T>(work: impl Future<Output = T> + Send + 'a) -> Boxed<'a, T> {
    Boxed(Mutex::new(Box::pin(work)))
}

impl<T> std::fmt::Debug for Boxed<'_, T> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("Boxed")
    }
}

impl<T> Future for Boxed<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.0.get_mut().as_mut().poll(context)
    }
}

/// Like `tokio::spawn`, which compiles several kilobytes for each type of future.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(boxed(work))
}

type Erased = Box<dyn Any + Send>;

/// The result of [`spawn_blocking`]. The work goes on if this is dropped.
pub(crate) struct Blocking<T>(JoinHandle<Erased>, PhantomData<fn() -> T>);

/// The same for tokio's `spawn_blocking`.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Blocking<T> {
    let work: Box<dyn FnOnce() -> Erased + Send> = Box::new(move || Box::new(work()));
    Blocking(tokio::task::spawn_blocking(work), PhantomData)
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let done = Pin::new(&mut self.0).poll(context);
        done.map_ok(|result| *result.downcast().expect("the work returns this type"))
    }
}

/// For work that the caller cannot go on without. Its panic becomes the caller's.
pub(crate) async fn on_other_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Frees a collection on another thread if it has many entries: millions take a second.
pub(crate) fn drop_large(entries: usize, collection: impl Send + 'static) {
    if entries > 10_000 && tokio::runtime::Handle::try_current().is_ok() {
        spawn_blocking(move || drop(collection));
    }
}

/// Bytes that keep `guard` until their last clone is dropped.
pub(crate) fn guarded_bytes(
    bytes: impl Into<bytes::Bytes>,
    guard: impl Send + 'static,
) -> bytes::Bytes {
    struct Guarded<T> {
        bytes: bytes::Bytes,
        _guard: T,
    }
    impl<T> AsRef<[u8]> for Guarded<T> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    bytes::Bytes::from_owner(Guarded { bytes: bytes.into(), _guard: guard })
}
