//! What all targets share.

/// Declares the fuzz target for a module with `seeds` and `check`. At its start it writes the seeds to the
/// directory that `KEELSON_FUZZ_CORPUS` names, if that is set.
macro_rules! target {
    ($body:path) => {
        use $body as target_body;

        libfuzzer_sys::fuzz_target!(
            init: {
                if let Some(corpus) = std::env::var_os("KEELSON_FUZZ_CORPUS") {
                    for (number, seed) in target_body::seeds().iter().enumerate() {
                        let path = std::path::Path::new(&corpus).join(format!("seed-{number}"));
                        std::fs::write(path, seed).expect("the corpus directory is writable");
                    }
                }
            },
            |input: &[u8]| {
                let _ = target_body::check(input);
            }
        );
    };
}
