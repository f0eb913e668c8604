# Every lane of .ci/run, side by side. A release calls it too.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  lanes:
    name: ${{ matrix.lane }}
    strategy:
      fail-fast: false
      matrix:
        lane:
          - check
          - test
          - guarantees
          - costly
          - sanitize
          - sanitize tests/compat tests/random tests/integration/proxy
          - slow tests/ctl
          - slow tests/integration
          - slow tests/whole
          - slow tests/gossip tests/node tests/random tests/compat
          - slow tests/deploy tests/docs tests/examples tests/shoal tests/support
          - threaded
          - platforms
          - package
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.14-bookworm  # .ci/run installs Debian's packages, as root
      # Tests create namespaces and mounts, and wait for orphaned processes to end. Chromium needs shared memory.
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0  # the upgrade tests build an earlier release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Run
        env:
          LANE: ${{ matrix.lane }}
          SANITIZERS: ${{ startsWith(matrix.lane, 'sanitize tests') && 'address' || '' }}  # those tests have no workers
        # The clone and the default home belong to the runner's user, so git and pip would distrust them.
        run: |
          git config --system --add safe.directory '*'
          read -ra lane <<< "$LANE"
          HOME=/root .ci/run "${lane[@]}"
        shell: bash
