name: CI
on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a commit.
  schedule:
  - cron: "17 4 * * 1"
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.95"
jobs:
  checks:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
    # A cluster's life mounts its disks in a user namespace.
    - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
    # No restore-keys: cargo never deletes outdated artifacts, so a cache that was carried forward would keep growing.
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cargo/registry
          ~/.cache/keelson-ci
        key: checks-ubuntu-24.04-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.*', '*/Cargo.toml', 'scripts/checks/tools.sh') }}
    - run: .ci/run
    - name: Leave only dependencies and tools in the cache
      run: for dir in ~/.cache/keelson-ci{,/lints}; do cargo clean --workspace --target-dir "$dir"; done
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
    - uses: actions/cache@v4
      with:
        path: target/tools
        key: cargo-deny-ubuntu-24.04-${{ hashFiles('scripts/checks/tools.sh') }}
    - run: scripts/checks/tools.sh cargo-deny >>"$GITHUB_PATH"
    - run: cargo-deny check advisories
