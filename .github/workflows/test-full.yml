name: Full test suite

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-full:
    uses: ./.github/workflows/ci.yml
    with:
      full: true
