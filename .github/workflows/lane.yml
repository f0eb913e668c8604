# Runs .ci/run for the other workflows.
name: Lane

on:
  workflow_call:
    inputs:
      lane:
        description: The lane to run whole; by default, what the commit must pass
        type: string
        default: ""
      base:
        description: The commit from which changes count
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.14-bookworm  # .ci/run installs Debian's packages, as root
      # Tests create namespaces and mounts, and wait for orphaned processes to end. Chromium needs shared memory.
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0  # the plan compares commits, and the upgrade tests build an earlier release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Run
        env:
          LANE: ${{ inputs.lane }}
          SHOAL_BASE: ${{ inputs.base }}
        # The clone and the default home belong to the runner's user, so git and pip would distrust them.
        run: |
          git config --system --add safe.directory '*'
          HOME=/root .ci/run ${LANE:+"$LANE"}
