# Builds and checks the packages of a tag such as v0.2.0, and keeps them as an artifact of the run. It publishes nothing.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: apt-get update -qq && apt-get install -qq --no-install-recommends cmake python3-venv qemu-user
      # The checkout belongs to another user than the container's root.
      - run: git config --global --add safe.directory '*'
      - run: .ci/dist
      - run: .ci/packages
      - uses: actions/upload-artifact@v7
        with:
          name: wakeful-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error
