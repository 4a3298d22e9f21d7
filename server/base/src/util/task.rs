//! Starts background tasks as one type of future.

use futures_util::FutureExt as _;
use tokio::task::JoinHandle;

/// Starts a task on the caller's runtime, like `tokio::spawn`. tokio generates its task machinery for each
/// type of future, and boxing makes that one type.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(task.boxed())
}
