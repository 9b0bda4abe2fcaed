name: Site

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  # Cancelling could leave the site partially published.
  cancel-in-progress: false

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: taiki-e/install-action@v2
        with:
          tool: mdbook@0.5.2,mdbook-permalinks@2.0.1,lychee@0.23.0
      - run: mdbook build docs
      # 404.html uses absolute links, which cannot be checked offline.
      - run: lychee --offline --include-fragments --no-progress --exclude-path 404.html target/site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/site

  # The repository's Pages source must be set to "GitHub Actions".
  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v4
        id: deployment
