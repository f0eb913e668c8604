# .ci/run all, with a job for each lane. A release calls it too.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  lanes:
    strategy:
      fail-fast: false
      matrix:
        lane: [check, up, test, slow, extended, threaded, counts, asan, tsan, portable, package, fresh, arm]
    uses: ./.github/workflows/lane.yml
    with:
      lane: ${{ matrix.lane }}
