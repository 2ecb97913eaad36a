# Untried: actionlint checks this workflow, but no hosted runner has run it.
name: Campaigns

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(.ci/campaign | jq -Rnc '[inputs]')" >> "$GITHUB_OUTPUT"

  campaign:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 350 # A hosted runner allows six hours.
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
      - run: .ci/campaign "$NAME"
        env:
          NAME: ${{ matrix.name }}
