name: slow

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      suites:
        description: Suites or parts from `.ci/slow --list`, separated by spaces. Leave empty to run all suites.
        type: string
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        env:
          REQUESTED: ${{ github.event.inputs.suites }}
        run: |
          read -ra names <<<"$REQUESTED"
          parts=$(.ci/slow --list "${names[@]}" | awk '/^ / { print $1 }' | jq -Rnc '[inputs] | unique')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  # Each part is a job, because a whole suite such as `faults` can take longer than the time limit.
  slow:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/slow ${{ matrix.part }}
