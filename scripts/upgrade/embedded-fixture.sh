#!/usr/bin/env bash
# Writes simtest/compat/releases/COMMIT/embedded.tar.gz: a store that the release's library wrote and did not close, and what it read from it.
#
#   scripts/upgrade/embedded-fixture.sh COMMIT
#
# Builds that library from git.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ $# = 1 && -d $ROOT/simtest/compat/releases/$1 ]] || usage
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
git -C "$ROOT" archive "$1" | tar -x -C "$WORK"
cd "$WORK"
mkdir -p keelson-engine/examples/fixture
sed 's/\bengine::/keelson_engine::/g' "$ROOT/simtest/compat/src/embedded/fixture.rs" >keelson-engine/examples/fixture/fixture.rs
cat >keelson-engine/examples/fixture/main.rs <<'RUST'
//! Exits without closing the store.
mod fixture;
fn main() -> keelson_engine::Result<()> {
    let db = fixture::create("store".as_ref())?;
    print!("{}", fixture::record(&db)?);
    std::process::exit(0)
}
RUST
cargo run --quiet --locked --target-dir target -p keelson-engine --example fixture >record.txt
tar --owner=0 --group=0 --numeric-owner -czf "$ROOT/simtest/compat/releases/$1/embedded.tar.gz" record.txt store
