# Untried: actionlint checks this workflow, but no hosted runner has run it.
# It builds a tag's archives, packages and wheels as an artifact of the run, and publishes nothing.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: apt-get update -q && apt-get install -y -q jq
      - run: cli/dist/checks/vulnerabilities.sh --release
      - run: go run -C cli/dist -trimpath .
        env:
          VERSION: ${{ github.ref_name }}
          MAINTAINER: ${{ vars.MAINTAINER }}
      - uses: actions/upload-artifact@v7
        with:
          name: idlemesh-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error
