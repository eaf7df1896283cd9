name: night

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      proofs: ${{ steps.list.outputs.proofs }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The list has `advisories` too.
      - id: list
        run: echo "proofs=$(.ci/slow --list | cut -d' ' -f1 | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  prove:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        proof: ${{ fromJSON(needs.list.outputs.proofs) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/slow ${{ matrix.proof }}
