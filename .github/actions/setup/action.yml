name: setup
description: Gives a runner what the scripts in .ci need
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    - uses: Swatinem/rust-cache@v2
