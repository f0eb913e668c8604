name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90  # the deadlines in .ci/run assume this
    container:
      image: python:3.11-bookworm  # .ci/run installs Debian's packages, as root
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
      - name: Run all lanes
        # The clone and the default home belong to the runner's user, so git and pip would distrust them.
        run: |
          git config --system --add safe.directory '*'
          HOME=/root .ci/run
