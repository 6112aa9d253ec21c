name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # A contributor's first run: no root, compiler, Java or npm.
  newcomer:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: python:3.15-slim-trixie
      options: --init
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends git make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: useradd --create-home newcomer && chown -R newcomer .
      - run: runuser -u newcomer -- make test

  # Some tests need root for network namespaces and loop devices, and Debian's names of packages.
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target:
          - test
          - test-e2e
          - test-console
          - test-privileged
          - test-release
          - test-sim
          - test-compiled
          - oldest
          - test-java
          - test-site
    container:
      image: python:3.15-trixie
      options: --init --privileged --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - uses: ./.github/actions/toolchains
      - run: .ci/run ${{ matrix.target }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: reports-${{ matrix.target }}
          path: .reports
          include-hidden-files: true
          if-no-files-found: ignore

  image:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # This runner has cgroup v2, so the tests with kubelets are skipped.
      - run: sudo env "PATH=$PATH" ENGINE=machine make test-image

  compat:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: python:3.15-trixie
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # A test upgrades from the manifests of earlier releases.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: ./.github/actions/toolchains
      - name: Fetch the real Nacos servers, or warn that their tests are skipped
        run: .ci/fetch-nacos
        env:
          NACOS_JAR_URL: ${{ secrets.NACOS_JAR_URL }}
          NACOS3_JAR_URL: ${{ secrets.NACOS3_JAR_URL }}
      - run: .ci/run compat
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: compat-logs
          path: .compat/logs
          include-hidden-files: true
