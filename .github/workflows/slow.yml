name: slow

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      suites:
        description: Names from `.ci/slow --list`, separated by spaces. Leave empty to run all suites.
        type: string
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        env:
          REQUESTED: ${{ github.event.inputs.suites }}
        run: |
          names=${REQUESTED:-$(.ci/slow --list | cut -d' ' -f1)}
          suites=$(jq -nc --arg names "$names" '[$names | scan("[a-z-]+")]')
          echo "suites=$suites" >>"$GITHUB_OUTPUT"

  slow:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/slow ${{ matrix.suite }}
