# The tests and the lints that need only Rust and a C++ compiler. `.ci/run` has all checks.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: 0
  CARGO_PROFILE_DEV_DEBUG: none
  CARGO_TERM_COLOR: always

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable test --locked
      - name: The same on the direct transport
        run: cargo +stable test --locked --test engine --test process --test allocations
        env:
          TRANSPORT: direct
      - run: cargo +stable test --locked -p wakeful-tokio

  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Each release of clippy brings new lints, so a change of this version is a commit of its own.
      - run: rustup toolchain install 1.95 --profile minimal --component rustfmt,clippy && rustup default 1.95
      - run: cargo fmt --all --check
      - run: cargo clippy --locked --workspace --all-targets -- -D warnings
      - run: cargo doc --locked --no-deps --lib -p wakeful -p wakeful-cli -p wakeful-dns -p wakeful-etcd -p wakeful-tokio
        env:
          RUSTDOCFLAGS: -D warnings

  smoke:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2025, macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable test --locked -p wakeful-smoke

  simulator:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal
      - working-directory: tests/sim
        run: |
          cargo +stable run --locked --example sim -- --seeds 200
          cargo +stable run --locked --example sim -- --seeds 200 --direct
          cargo +stable run --locked --example sim -- --seeds 200 --sessions
