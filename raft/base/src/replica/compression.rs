//! Compresses values for this member's evaluators, with the applied state's current dictionaries: ahead of
//! the evaluation if possible, and otherwise as they are encoded into batches. It also trains new
//! dictionaries.

use std::collections::VecDeque;

use engine::Engine;
use engine::batch::{Encoder, Op};
use engine::compression::{CompressionOptions, Compressor, Trained};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::auth::Published;
use crate::state::Dictionaries;
use crate::types::auth::Caller;
use crate::types::request::Put;
use crate::types::{Error, Frames, Result, Write};

/// Maximum number of trained dictionaries that wait to be proposed. Training pauses at this limit.
const TRAINED_MAX: usize = 16;

/// The compressor for this member's evaluators, and its newly trained dictionaries.
#[derive(Debug)]
pub struct ValueCompression {
    pub compressor: Compressor,
    trained: Mutex<VecDeque<Trained>>,
    /// Signalled when a dictionary is trained.
    pub has_trained: Notify,
}

impl ValueCompression {
    pub fn new(options: CompressionOptions) -> Self {
        ValueCompression {
            compressor: Compressor::new(options),
            trained: Mutex::default(),
            has_trained: Notify::new(),
        }
    }

    /// The bytes of the values that [`ValueCompression::prepare`] would compress.
    pub fn compressible_bytes(&self, write: &Write) -> usize {
        let puts = write.expected_puts().filter(|put| self.compressor.is_compressible(&put.key, &put.value));
        puts.map(|put| put.value.len()).sum()
    }

    /// Compresses the values that `write` is expected to put, on any thread. It has no other effect.
    pub fn prepare(&self, write: &Write, auth: &Published, caller: &Caller) -> Frames {
        let prepare = |Put { key, value, .. }: &Put| {
            self.compressor.prepare(key, value, |prefix| may_read(auth, Some(caller), key, prefix))
        };
        write.expected_puts().filter_map(prepare).collect()
    }

    /// Appends a transaction to `batch`, compressing and checksumming its values. `frames`
    /// only save time: the batch is the same without them. `caller` is `None` for rows moved between sets.
    pub fn encode(
        &self,
        batch: &mut Encoder,
        ops: &[Op],
        mut frames: Frames,
        auth: &Published,
        caller: Option<&Caller>,
    ) {
        batch.checksummed_txn(ops, |key, value| {
            let may_read = |prefix: &[u8]| may_read(auth, caller, key, prefix);
            self.compressor.compress_prepared(key, value, may_read, frames.take_for(value))
        });
    }

    /// Discards the samples and the unproposed dictionaries, so that no dictionary proposed later contains
    /// values written so far.
    pub fn discard_samples(&self) {
        self.compressor.discard_samples();
        self.trained.lock().clear();
    }

    /// Switches to the dictionaries of the applied state. The engine must already have that state's writes
    /// and dictionaries.
    ///
    /// # Errors
    /// [`Error::Storage`] if the engine lacks a current dictionary.
    pub fn set_dictionaries(&self, dictionaries: &Dictionaries, engine: &Engine) -> Result<()> {
        let current = dictionaries.current_in(engine);
        let current =
            current.map_err(|id| Error::Storage(format!("dictionary {id} is missing from the store")))?;
        self.compressor.set_dictionaries(current);
        dictionaries.retire_in(engine);
        Ok(())
    }

    /// Trains a dictionary if that is due, which blocks for up to about 100 ms. Returns whether the
    /// next call may train another.
    pub fn train(&self) -> bool {
        if self.trained.lock().len() >= TRAINED_MAX {
            return false;
        }
        if let Some(trained) = self.compressor.train() {
            self.trained.lock().push_back(trained);
            self.has_trained.notify_one();
        }
        self.compressor.is_training_due()
    }

    pub fn take_trained(&self) -> Option<Trained> {
        self.trained.lock().pop_front()
    }
}

/// Whether the value of `key` may use the dictionary of `prefix`. Moved rows, which have no caller, may not
/// if users or roles have changed since the index of writers was built.
fn may_read(auth: &Published, caller: Option<&Caller>, key: &[u8], prefix: &[u8]) -> bool {
    if !auth.is_enabled() {
        return true;
    }
    let auth = auth.read();
    (caller.is_some() || auth.knows_writers()) && auth.writer_may_read(caller, key, prefix)
}
