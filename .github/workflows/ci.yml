name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  test:
    uses: ./.github/workflows/lane.yml
    with:
      base: ${{ github.event.pull_request.base.sha || !github.event.created && !github.event.forced && github.event.before || '' }}
