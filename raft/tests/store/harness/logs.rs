//! The log lines of the members of one test.

use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{NoSubscriber, set_default};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// Runs `task`; returns the warnings that this thread logged meanwhile, each as its message followed by
/// ` name=value` for each field.
pub(crate) async fn warnings_of(task: impl Future<Output = ()>) -> Vec<String> {
    lines_of(Level::WARN, task).await
}

/// As [`warnings_of`], for the lines of `level`. Other than warnings, those of libraries are left out.
pub(crate) async fn lines_of(level: Level, task: impl Future<Output = ()>) -> Vec<String> {
    // With a single subscriber, tracing lets the first thread that reaches a log statement decide for all
    // whether it is on.
    let _second = Dispatch::new(NoSubscriber::new());
    let lines = Arc::default();
    let _default = set_default(Lines(Arc::clone(&lines), level));
    task.await;
    std::mem::take(&mut lines.lock())
}

struct Lines(Arc<Mutex<Vec<String>>>, Level);

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && *metadata.level() == self.1
            && (self.1 == Level::WARN || metadata.target().starts_with("raft"))
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let written = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
            written.expect("a string takes all");
        });
        self.0.lock().push(line);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
