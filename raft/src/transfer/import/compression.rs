//! Compresses values during an import as a running cluster would, so that a restored store fits where the
//! original did.
//!
//! Compression dictionaries are trained synchronously, between one imported change and the next, from all
//! changes so far. So every importing member gets the same dictionaries, whatever its replica set. They are
//! written directly to the replicated state, because no member applies the imported log from its start.

use engine::batch::Op;
use engine::compression::{Compression, CompressionOptions, Compressor};

use super::Import;
use crate::state::{Auth, DictionaryNote, Effects};

impl Import {
    /// Compresses the values that are added from now on. All founders must give the same options.
    #[must_use]
    pub fn compressing(self, options: CompressionOptions) -> Import {
        Import { compressor: Compressor::new(options), ..self }
    }

    /// Compresses a value that is stored outside a batch; `None` if it is to be stored uncompressed.
    pub(super) fn compress(&mut self, key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Compression)> {
        let compressed = compress(&self.compressor, &self.stored.home.auth, key, value)?;
        // Another release of zstd may give other bytes, which members would take for divergence.
        self.checksum.update(&compressed.0);
        Some(compressed)
    }

    /// Appends a transaction to the batch, and computes the checksums of its values.
    pub(super) fn encode(&mut self, ops: &[Op]) {
        let mut frames = std::mem::take(&mut self.frames);
        self.batch.checksummed_txn(ops, |key, value| match frames.remove(key) {
            Some((original, frame)) if original == value => Some(frame),
            _ => compress(&self.compressor, &self.stored.home.auth, key, value),
        });
    }

    /// Trains a new compression dictionary if training is due, and makes it current if the compressor accepts
    /// it.
    pub(super) fn train(&mut self) {
        let Some(trained) = self.compressor.train() else { return };
        if !self.compressor.accepts(&trained, &self.engine.dictionaries()) {
            return;
        }
        let (home, mut effects) = (&mut self.stored.home, Effects::default());
        let added = trained.with_id(home.dictionaries.highest + 1).expect("training has checked it");
        self.checksum.update(added.encoded());
        let note = DictionaryNote { supersedes: trained.supersedes, adds: Some(added.encoded().clone()) };
        home.change_dictionaries(&note, &mut effects).expect("the compressor has the state's dictionaries");
        effects.add_dictionaries_to(&self.engine);
        self.compressor
            .set_dictionaries(home.dictionaries.current_in(&self.engine).expect("they were added"));
    }
}

fn compress(
    compressor: &Compressor,
    auth: &Auth,
    key: &[u8],
    value: &[u8],
) -> Option<(Vec<u8>, Compression)> {
    compressor.compress_for(key, value, |prefix| auth.writer_may_read(None, key, prefix))
}
