# docs/releasing.md is the guide.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: python3 deploy/release/tag.py "$GITHUB_REF_NAME"

  checks:
    needs: tag
    uses: ./.github/workflows/checks.yml

  build:
    needs: tag
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: bash deploy/release/build packages
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: packages
          if-no-files-found: error
          compression-level: 0
          retention-days: 7

  # The only job that may write. It builds nothing, so no dependency's code runs with its token.
  publish:
    needs: [checks, build]
    permissions:
      contents: write
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - run: bash deploy/release/publish "$GITHUB_REF_NAME" packages
        env:
          GH_TOKEN: ${{ github.token }}
