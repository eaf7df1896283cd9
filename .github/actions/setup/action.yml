name: setup
description: Install micromamba for the scripts in .ci, and restore the Rust build cache
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    - uses: Swatinem/rust-cache@v2
