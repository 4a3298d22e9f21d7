//! Boxes the future of a large function, so that it is compiled once.
//!
//! The body of an `async fn` is compiled again in each crate that awaits it. A plain function that returns
//! [`Boxed`] is compiled only in its own crate.

use futures_util::future::BoxFuture;
use sync_wrapper::SyncFuture;

/// A future of erased type. Unlike a `BoxFuture`, it is `Sync`, so that the futures that await it can be.
pub type Boxed<'a, T> = SyncFuture<BoxFuture<'a, T>>;

/// Moves `future` to the heap, and erases its type.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> Boxed<'a, T> {
    SyncFuture::new(Box::pin(future))
}
