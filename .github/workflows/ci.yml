name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    # The scheduled run and one started by hand take every check.
    timeout-minutes: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 240 || 90 }}
    env:
      IDLEMESH_TOOLS: /opt/idlemesh-build
    container:
      image: golang:1.26-bookworm
      options: --privileged # Several checks create namespaces and mounts.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # .ci/api and .ci/upgrade compare against earlier commits.
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      # A hosted runner is new each time, so the record of .ci/select is kept in a cache.
      - uses: actions/cache/restore@v4
        with:
          path: /opt/idlemesh-build/checks
          key: checks-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: checks-
      - if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .ci/install system tools && .ci/check all
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: /opt/idlemesh-build/checks
          key: checks-${{ github.run_id }}-${{ github.run_attempt }}
