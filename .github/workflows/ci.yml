name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(github.event_name == 'schedule' && '["advisories", "slow"]' || '["lints", "unit", "integration"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.part == 'slow' && 240 || 90 }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # tests/compare builds the last release from the history.
          fetch-depth: ${{ matrix.part == 'slow' && '0' || '1' }}
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - name: Cache the crates, their builds and the test image
        uses: actions/cache@v4
        with:
          path: ~/cache
          key: ${{ matrix.part }}-${{ hashFiles('Cargo.*', 'rust-toolchain.toml', 'tests/services/fastmcp*') }}
      # .ci/run needs Debian and root, and starts its own Docker and Podman. A `container:` job would get the runner's
      # Docker socket, whose engine cannot mount the tests' files. The volumes keep the engines' storage off overlayfs.
      - name: Run .ci/run on Debian
        env:
          PART: ${{ matrix.part }}
        run: >-
          docker run --rm --init --privileged --cgroupns=host
          --volume "$PWD:/checkout:ro"
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          --volume "$HOME/cache/registry:/usr/local/cargo/registry"
          --volume "$HOME/cache/debug:/mcpp/target/debug"
          --volume "$HOME/cache/images:/images" --env MCPP_TEST_IMAGES=/images
          --volume /var/lib/mcpp-test --volume /var/lib/containers
          --env PART
          rust:1.100.1-bookworm
          sh -c 'cp -R /checkout/. /mcpp && /mcpp/.ci/run "$PART"'
      - name: Leave only the dependencies for the cache
        run: |
          sudo chown -R "$USER" ~/cache
          rm -rf ~/cache/debug/incremental ~/cache/debug/build/mcpp ~/cache/debug/*mcpp*
