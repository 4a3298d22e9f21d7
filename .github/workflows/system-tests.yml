name: System tests
on:
  schedule:
  - cron: "43 1 * * 6"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of a run to replay; empty for a fresh one
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.95"
  GO_VERSION: "1.26"
  CACHED_PATHS: |
    ~/.cargo/registry
    ~/.cache/keelson-peers
    target
defaults:
  run: {shell: bash}
jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      seed: ${{ steps.plan.outputs.seed }}
      tests: ${{ steps.plan.outputs.tests }}
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - id: plan
      name: Draw the seed, and plan a job for each directory of tests and each of the long fault tests
      env:
        REPLAY: ${{ inputs.seed }}
      run: |
        tests=$(scripts/tests/run --names | sed '/^faults/!s,/.*,,' | jq -Rnc '[inputs] | unique')
        printf 'seed=%d\ntests=%s\n' "${REPLAY:-$(shuf -i 1-999999 -n 1)}" "$tests" | tee -a "$GITHUB_OUTPUT"
  # Builds etcd and the Rust dependencies once for all tests. A cache for each job would hold many copies of them.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    outputs:
      key: ${{ steps.cache.outputs.cache-primary-key }}
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - uses: actions/setup-go@v6
      with: {go-version: "${{ env.GO_VERSION }}", cache: false}
    - id: cache
      uses: actions/cache/restore@v4
      with:
        path: ${{ env.CACHED_PATHS }}
        key: system-ubuntu-24.04-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.*', '*/Cargo.toml', 'scripts/peers/etcd.sh') }}
        lookup-only: true
    - if: steps.cache.outputs.cache-hit != 'true'
      run: |
        rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
        cargo build --locked --release --workspace
        cargo clean --release --workspace
        scripts/peers/etcd.sh
    - if: steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v4
      with:
        path: ${{ env.CACHED_PATHS }}
        key: ${{ steps.cache.outputs.cache-primary-key }}
  test:
    name: ${{ matrix.tests }}, seed ${{ needs.plan.outputs.seed }}
    needs: [plan, dependencies]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        tests: ${{ fromJSON(needs.plan.outputs.tests) }}
    env:
      TESTS: ${{ matrix.tests }}
      RUN_SEED: ${{ needs.plan.outputs.seed }}
    steps:
    # The last release is built from the history.
    - uses: actions/checkout@v5
      with: {persist-credentials: false, fetch-depth: 0}
    - uses: actions/setup-go@v6
      with: {go-version: "${{ env.GO_VERSION }}", cache: false}
    - uses: actions/cache/restore@v4
      with:
        path: ${{ env.CACHED_PATHS }}
        key: ${{ needs.dependencies.outputs.key }}
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu,aarch64-apple-darwin
    - name: Install what scripts/tests/run does not
      run: |
        sudo apt-get update
        sudo apt-get install --yes --no-install-recommends age btrfs-progs libnss-myhostname maven prometheus protobuf-compiler \
          libprotobuf-dev python3-venv python3-yaml valgrind xfsprogs
        needs() { scripts/tests/run --list "$TESTS" | grep -E "^ +needs (.* )?$1( |$)" >/dev/null; }
        if needs weed; then "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/weed" --override-channels --channel conda-forge seaweedfs; fi
        if needs cargo-fuzz; then rustup toolchain install nightly --profile minimal; cargo install --locked cargo-fuzz; fi
        if needs static-binaries || needs release-files; then cargo fetch --locked; scripts/release.sh; fi
    - name: Run the tests
      env:
        CGROUP: /sys/fs/cgroup
        WEED: ${{ runner.temp }}/weed/bin/weed
        # The tests on real kubelets need cgroup v1, which hosted runners lack.
        NO_SKIP: ${{ matrix.tests != 'kube' && '1' || '' }}
      run: |
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" scripts/tests/run --long ${NO_SKIP:+--no-skip} --seed "$RUN_SEED" "$TESTS" |
          sed -u 's/^skipped /::warning::&/'
    - if: always()
      uses: actions/upload-artifact@v4
      with:
        name: logs-${{ strategy.job-index }}
        path: target/system-tests
