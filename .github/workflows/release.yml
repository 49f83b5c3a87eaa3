name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  files:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: .ci/checks/install-packages.sh
      - run: scripts/make-release.sh target/release-files
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/release-files
