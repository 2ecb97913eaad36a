name: Set up
description: Installs what .ci/install needs besides Go.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: actions/setup-python@v6
      with:
        python-version: |
          3.14
          3.15
    - uses: dtolnay/rust-toolchain@master
      with:
        toolchain: '1.100'
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - run: git config --global --add safe.directory "$PWD"
      shell: bash
    # A hosted runner promises only 14 GB. A job that needs more mounts the runner's unused SDKs below /unused.
    - run: if [ -d /unused ]; then find /unused -mindepth 2 -delete; fi
      shell: bash
