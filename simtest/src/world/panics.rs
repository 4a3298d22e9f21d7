//! Records panics. tokio catches a task's panic and the server may survive it, but the run must still fail.

use std::sync::OnceLock;

/// The message and location of the first panic.
static FIRST: OnceLock<String> = OnceLock::new();

/// Installs a hook that records panics and then calls the previous hook.
pub(super) fn watch() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // Only the first panic is kept, since later ones are its consequences.
        let _ = FIRST.set(panic.to_string());
        before(panic);
    }));
}

/// The first panic, if there was one.
pub(super) fn first() -> Option<&'static str> {
    FIRST.get().map(String::as_str)
}
