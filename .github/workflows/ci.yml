name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # .ci/run needs Debian and root, and starts its own Docker and Podman. A `container:` job would get the runner's
      # Docker socket, whose engine cannot mount the tests' files. The volumes keep the engines' storage off overlayfs.
      - name: Run .ci/run on Debian
        run: >-
          docker run --rm --init --privileged --cgroupns=host
          --volume "$PWD:/checkout:ro"
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          --volume /var/lib/mcpp-test --volume /var/lib/containers
          rust:1.95.0-bookworm
          sh -c 'cp -R /checkout /mcpp && /mcpp/.ci/run'
