# Real ARM machines. .ci/arm only emulates one, and .ci/macos runs nothing.
name: Platforms

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: platforms-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  linux-arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 45
    container:
      image: python:3.14-bookworm
      options: --privileged --init  # tests create namespaces and mounts, and wait for orphaned processes to end
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0  # the upgrade tests build an earlier release
          persist-credentials: false
      - name: Install what the tests use
        # The clone belongs to the runner's user, so git would distrust it.
        run: |
          git config --system --add safe.directory '*'
          apt-get update
          apt-get install --yes --no-install-recommends iproute2 redis-server redis-tools
      - run: make up
      - run: .venv/bin/ctl drill kill 7002 --duration 3 --yes
      - run: make down
      - run: make test

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make up
      - run: .venv/bin/ctl cluster check
      - run: make down
      # make test needs Linux's /proc.
      - run: make wheel
      - run: .ci/smoke dist/*.whl
