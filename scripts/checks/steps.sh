# shellcheck shell=bash
# The checks besides the tests. .ci/run runs all of them, and scripts/check those that a change affects. Source it in the repository's root.

. scripts/lib.sh

# use_tools TOOL...: puts them in PATH, or ends the script.
use_tools() {
  local directory
  directory=$(scripts/checks/tools.sh "$@") || exit
  PATH=$directory:$PATH
}

check_rust() {
  # rustdoc gets these too, so that it reuses the dependencies that clippy has checked.
  local features=benches/engines,benches/instructions,keelson-proto/generator,server/pprof
  # --all-targets leaves out the integration tests of the slow tier.
  step cargo clippy --workspace --features "$features" --all-targets --test '*' --quiet -- -D warnings
  RUSTDOCFLAGS="-D warnings" step cargo doc --workspace --features "$features" --no-deps --quiet
}

check_generated() { step cargo generate-proto --check; }

# The fuzz targets are a workspace of their own, and include the server's parsers by path.
check_fuzz() {
  cp Cargo.lock simtest/fuzz/Cargo.lock
  # Nothing is linked, so naming a library saves compiling libFuzzer, and the C libraries need no optimization.
  CUSTOM_LIBFUZZER_PATH=$PWD/simtest/fuzz/Cargo.toml \
    step cargo check --quiet --config profile.dev.opt-level=0 --manifest-path simtest/fuzz/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}"
}

# All at once, as scripts/tests/faults/planted.sh applies them.
check_planted() {
  cat simtest/planted/*.patch | step git apply --check
}

check_dependencies() {
  use_tools cargo-deny
  step cargo-deny check bans licenses sources
}

check_shell() {
  use_tools shellcheck
  find .ci .githooks scripts server/testdata -type f \( -name '*.sh' -o -name check -o -name run -o -name pre-commit \) -print0 |
    step xargs -0 -n 50 -P 2 shellcheck
}

check_python() {
  local files
  use_tools ruff mypy
  # The client examples are older than these checks.
  mapfile -t files < <(find scripts -name '*.py' -not -path 'scripts/tests/clients/*' | sort)
  step ruff check --no-cache "${files[@]}"
  step mypy --cache-dir target/mypy --ignore-missing-imports --disallow-untyped-defs "${files[@]}"
}

check_charts() {
  use_tools helm promtool
  HELM=helm step scripts/tests/kube/charts.sh
  step scripts/tests/kube/alerts.sh
}

# After the tests are built, `cargo run` must have nothing left to compile.
check_shared_build() {
  local artifacts
  artifacts=$(step cargo build --quiet --bin keelson --message-format=json)
  if grep '"fresh":false' <<<"$artifacts" | grep -o '"package_id":"[^"]*"'; then
    echo "cargo run and cargo test compile these crates differently: see \"Build time\" in docs/develop/contributing.md" >&2
    return 1
  fi
}

# Short system tests with fixed seeds, on the `keelson` that `cargo test --workspace` has built.
check_system() {
  local target=${CARGO_TARGET_DIR:-target}
  use_tools etcdctl
  step cargo build --quiet --bin keelson-life
  step scripts/tests/run --quick --no-build --no-skip --bin "$target/debug" --logs "$target/ci-system-tests" faults/kill-rounds faults/one-life
}
