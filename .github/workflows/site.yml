# The documents as a searchable site.
name: site

on:
  push:
    branches: [main]
    paths: ["**.md", "docs/**", "deploy/**", "crates/**", "python/python/**", "xtask/src/site*", "xtask/src/site/**", ".github/workflows/site.yml"]
  workflow_dispatch:

permissions:
  contents: read
  pages: write
  id-token: write

concurrency:
  group: pages
  cancel-in-progress: true

jobs:
  publish:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment:
      name: github-pages
      url: ${{ steps.publish.outputs.page_url }}
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - run: cargo xtask site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site
      - id: publish
        uses: actions/deploy-pages@v5
