name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: golang:1.26-bookworm
      options: --privileged # .ci/networks and .ci/packages create namespaces and mounts.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # .ci/api compares against earlier commits.
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/install system tools
      - run: .ci/check
