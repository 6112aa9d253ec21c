# CONTRIBUTING.md lists the secrets and variables. Without them, this workflow only builds.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version of the code and of the chart
        run: |
          version=${GITHUB_REF_NAME#v}
          if ! grep -qF "__version__ = \"$version\"" src/ssgovern/version.py ||
            ! grep -qxF "appVersion: $version" deploy/helm/ss-govern/Chart.yaml; then
            echo "::error::Set $version in src/ssgovern/version.py, and run make manifests."
            exit 1
          fi

  packages:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: python:3.15-trixie
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: >-
          apt-get update && apt-get install -y --no-install-recommends
          gcc-aarch64-linux-gnu libc6-dev-arm64-cross
      - uses: ./.github/actions/toolchains
      - run: make release
        env:
          SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
      - name: Check that no file was left out for lack of a compiler
        run: ls dist/*-any.whl dist/*_x86_64.whl dist/*_aarch64.whl dist/*.jar
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist
          if-no-files-found: error

  image:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: docker build --tag ss-govern .
      - run: docker run --rm ss-govern --version
      - run: mkdir dist && docker save --output dist/image.tar ss-govern
      - uses: actions/upload-artifact@v4
        with:
          name: image
          path: dist
          if-no-files-found: error

  chart:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: helm lint deploy/helm/ss-govern --set image.repository=ss-govern
      - run: helm package deploy/helm/ss-govern --destination dist
      - uses: actions/upload-artifact@v4
        with:
          name: chart
          path: dist
          if-no-files-found: error

  # Each part has a job of its own, so that a failed upload can be repeated alone.
  publish:
    needs: [packages, image, chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: release
    strategy:
      fail-fast: false
      matrix:
        include:
          - {part: wheels, artifact: packages}
          - {part: starter, artifact: packages}
          - {part: image, artifact: image}
          - {part: chart, artifact: chart}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: ${{ matrix.artifact }}
          path: dist
      - if: matrix.part == 'wheels'
        run: pipx install twine==7.0.0
      - if: matrix.part == 'wheels'
        run: .ci/publish wheels
        env:
          REPOSITORY: ${{ vars.WHEELS_REPOSITORY }}
          USERNAME: ${{ secrets.WHEELS_USERNAME }}
          PASSWORD: ${{ secrets.WHEELS_PASSWORD }}
      - if: matrix.part == 'starter'
        run: .ci/publish starter
        env:
          REPOSITORY: ${{ vars.STARTER_REPOSITORY }}
          USERNAME: ${{ secrets.STARTER_USERNAME }}
          PASSWORD: ${{ secrets.STARTER_PASSWORD }}
      - if: matrix.part == 'image'
        run: .ci/publish image
        env:
          REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          USERNAME: ${{ secrets.IMAGE_USERNAME }}
          PASSWORD: ${{ secrets.IMAGE_PASSWORD }}
      - if: matrix.part == 'chart'
        run: .ci/publish chart
        env:
          REPOSITORY: ${{ vars.CHART_REPOSITORY }}
          USERNAME: ${{ secrets.CHART_USERNAME }}
          PASSWORD: ${{ secrets.CHART_PASSWORD }}
