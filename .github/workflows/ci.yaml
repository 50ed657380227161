# Tests on Linux, macOS and Windows, and publishes the manual of the main branch on GitHub Pages.
# A tag such as v0.2.0 also gets a release with binaries and npm tarballs.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  test-linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Debian 12's version, with which the tests' Python packages are pinned.
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: taiki-e/install-action@nextest
      # The tests install packages only as root, and in CI a skipped step is an error.
      - name: Install Redis and the firewall tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends redis-server iproute2 nftables
          # The tests start their own servers.
          sudo systemctl stop redis-server
      - name: Allow user namespaces, for the firewall tests
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
      - run: CHROMIUM=$(command -v google-chrome) ./test --long browser
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: test-logs
          path: target/test-logs

  # These runners have no redis-server, and many other tests need Unix.
  test-macos-windows:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Test the cores and real nodes
        run: |
          # By default, macOS allows a process 256 open files, which a few nodes exceed.
          [ "$(ulimit -n)" != 256 ] || ulimit -Sn 10240
          cargo test --locked -p headcount-cluster -p headcount-presence --lib --test '*' -- --include-ignored
          cargo test --locked -p headcount --test nodes --test requests --test conformance --test simulated -- --skip redis::
      - name: Test the simulator
        run: |
          cargo test --locked -p headcount-simulations --lib entropy::
          cargo test --locked -p headcount-examples --features tutorial --test tutorial_simulation -- --include-ignored
      - run: cargo run --locked -- demo --seconds 12
      - name: Test the npm package
        run: |
          # It hosts the matches of actors.test.mjs.
          cargo build --locked -p headcount-examples --example arena
          node runtime/node/build.mjs --debug
          cd target/npm/package
          node bin/headcount.js --version
          node --test --test-timeout=300000 test/node/node.test.mjs test/game/actors.test.mjs test/node/disk.test.mjs

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked mdbook --version 0.5.2
      - run: mdbook build
        env:
          REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.sha }}
          MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
          # The page for unknown addresses needs to know where the site is.
          MDBOOK_OUTPUT__HTML__SITE_URL: /${{ github.event.repository.name }}/
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/book

  publish-site:
    if: github.ref == 'refs/heads/main'
    needs: site
    runs-on: ubuntu-24.04
    concurrency: pages
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v5

  build:
    if: github.ref_type == 'tag'
    needs: [test-linux, test-macos-windows]
    strategy:
      matrix:
        # The Dockerfile's Debian has an older C library than the runners, so the binaries run on more systems.
        include:
          - { os: ubuntu-24.04, container: "rust:1.100-bookworm" }
          - { os: ubuntu-24.04-arm, container: "rust:1.100-bookworm" }
          - { os: macos-15 }
          - { os: windows-2025 }
    runs-on: ${{ matrix.os }}
    container: ${{ matrix.container }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: The tag is the version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: node runtime/node/build.mjs --full-lto
      - name: Name the files after the platform
        run: |
          platform=$(ls target/npm/package/native)
          name=headcount-${GITHUB_REF_NAME#v}-$platform
          mkdir assets
          cp target/npm/*.tgz "assets/$name-npm.tgz"
          tar -czf "assets/$name.tar.gz" --exclude headcount.node LICENSE-APACHE LICENSE-MIT -C "target/npm/package/native/$platform" .
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.os }}
          path: assets/

  # Static binaries of the CLI, which run on any Linux, including Alpine.
  build-musl:
    if: github.ref_type == 'tag'
    needs: [test-linux, test-macos-windows]
    strategy:
      matrix:
        include:
          - { os: ubuntu-24.04, target: x86_64-unknown-linux-musl, platform: linux-x64-musl }
          - { os: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl, platform: linux-arm64-musl }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      RUST_TARGET: ${{ matrix.target }}
      PLATFORM: ${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$RUST_TARGET"
      # The same C compiler and linker as in runtime/tests/platforms/build.
      - run: pip install ziglang==0.14.1 cargo-zigbuild==0.24.1
      - run: cargo zigbuild --release --locked -p headcount --features lua --target "$RUST_TARGET"
      - name: Run the demo, and pack the binary
        run: |
          built=target/$RUST_TARGET/release
          "$built/headcount" demo --seconds 12
          mkdir assets
          tar -czf "assets/headcount-${GITHUB_REF_NAME#v}-$PLATFORM.tar.gz" LICENSE-APACHE LICENSE-MIT -C "$built" headcount
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.platform }}
          path: assets/

  release:
    needs: [build, build-musl]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: assets
          # Not the manual's site, which is an artifact too.
          pattern: release-*
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" assets/* --repo "$GITHUB_REPOSITORY" --notes "See CHANGELOG.md."
        env:
          GH_TOKEN: ${{ github.token }}
