# Runs each step of `.ci/run` as a job of its own: the first tier for each change, and both tiers every night.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  # A run by hand has both tiers.
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: 0
  CARGO_PROFILE_DEV_DEBUG: none
  CARGO_TERM_COLOR: always

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        shell: bash
        env:
          TIERS: ${{ contains(fromJSON('["schedule", "workflow_dispatch"]'), github.event_name) && 'all' || '' }}
        run: |
          steps=$(.ci/run list ${TIERS:+"$TIERS"} | jq --raw-input --null-input --compact-output '[inputs]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  step:
    name: ${{ matrix.step }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.plan.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      # The steps install Debian's packages. This Rust is the oldest that Cargo.toml allows. Each release of clippy brings
      # new lints, so a change of this version is a commit of its own.
      image: rust:1.100-bookworm
      # The tests make network namespaces. The init process reaps the children of those that they kill.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The checks of compatibility need the commit of the last release.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The checkout belongs to another user than the container's root. Cargo and pip also clone from it.
      - run: git config --global --add safe.directory '*'
      - run: .ci/run "$STEP"
        env:
          STEP: ${{ matrix.step }}

  # A new advisory can fail this job without any change here, so it is no step of `.ci/run`.
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: micromamba create --yes --prefix "$RUNNER_TEMP/deny" --channel conda-forge cargo-deny
      - run: '"$RUNNER_TEMP/deny/bin/cargo-deny" --locked --workspace check --config .ci/deny.toml advisories licenses'

  smoke:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2025, macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable test --locked -p wakeful-smoke
