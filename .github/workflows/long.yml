# Runs every part of .ci/long each night, each in a job of its own.
name: long

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      parts:
        description: The parts to run, separated by spaces. Leave it empty for all.
        type: string

permissions:
  contents: read

concurrency: long-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        env:
          CHOSEN: ${{ inputs.parts }}
        run: |
          parts="$(.ci/long --list | jq --null-input --raw-input --compact-output '
            [inputs] as $all | [env.CHOSEN | scan("[^ ]+")] as $chosen | ($chosen - $all) as $unknown
            | if $unknown != [] then error("there is no part named \($unknown[0])")
              elif $chosen == [] then $all
              else $chosen end')"
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      # Leaves runners for pull requests.
      max-parallel: 10
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.part == 'postgres' && '.ci/postgres-versions install && ' || '' }}.ci/long --install ${{ matrix.part }}
      timeout-minutes: 240
