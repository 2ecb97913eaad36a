name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: golang:1.27-bookworm
      # Tests create namespaces and mounts, and kill the parents of processes. Campaigns and Chromium use /dev/shm.
      options: --privileged --init --shm-size=4g
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The release is built from its commit.
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run
