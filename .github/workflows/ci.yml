# Runs .ci/run on pull requests and on the main branch.
name: ci

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run
      timeout-minutes: 120
      # Pull requests restore the cache of the main branch. Their own would only evict it.
      save-cache: ${{ github.event_name == 'push' }}
