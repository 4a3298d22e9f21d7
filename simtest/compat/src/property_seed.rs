//! Checks that the workspace's property tests get the fixed seed of `.cargo/config.toml`.

use proptest::test_runner::{Config, RngSeed};

#[test]
fn property_tests_draw_no_random_seed() {
    assert_ne!(
        Config::default().rng_seed,
        RngSeed::Random,
        "run the tests with cargo, or set PROPTEST_RNG_SEED"
    );
}
