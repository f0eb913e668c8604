# CONTRIBUTING.md has the procedure. Only the last job may write, and it runs none of the code that was built.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash  # with pipefail

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: |
          version=$(sed -n 's/^SHOAL_VERSION = "\(.*\)"/\1/p' node/base/version.py)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but node/base/version.py calls for v$version"
            exit 1
          fi

  tests:
    needs: version
    uses: ./.github/workflows/ci.yml

  sdist:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: python:3.14-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: pip install --constraint constraints.txt build
      - run: pyproject-build --sdist
      - run: .ci/smoke dist/*.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: release-sdist
          path: dist/
          if-no-files-found: error

  wheels:
    needs: version
    strategy:
      matrix:
        python: ["3.14", "3.15"]
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    container:
      image: python:${{ matrix.python }}-bookworm  # its glibc is older than the runner's
      options: --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make wheel
      - run: .ci/smoke dist/*.whl
      - uses: actions/upload-artifact@v7
        with:
          name: release-wheel-${{ matrix.python }}-${{ runner.arch }}
          path: dist/
          if-no-files-found: error

  image:
    needs: version
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build --file deploy/Dockerfile --tag "shoal:${GITHUB_REF_NAME#v}" .
      - name: Check that a container becomes healthy and serves
        run: |
          docker run --detach --name shoal --network none "shoal:${GITHUB_REF_NAME#v}"
          trap 'docker logs shoal' EXIT
          timeout 60 sh -c 'until docker exec shoal node-health; do sleep 1; done'
          docker exec shoal ctl shell --addr 127.0.0.1:6379 SET key served
          docker exec shoal ctl shell --addr 127.0.0.1:6379 GET key | grep served
      - name: Save the image
        run: |
          mkdir dist
          docker save "shoal:${GITHUB_REF_NAME#v}" | gzip > "dist/shoal-image-${GITHUB_REF_NAME#v}-${{ matrix.architecture }}.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: release-image-${{ matrix.architecture }}
          path: dist/
          if-no-files-found: error

  # Joins the images that were tested. It compiles nothing, so it needs no emulator.
  multi-architecture-image:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-image-*
          merge-multiple: true
      - name: Use the image store that holds several architectures under one name
        run: |
          echo '{"features": {"containerd-snapshotter": true}}' | sudo tee /etc/docker/daemon.json
          sudo systemctl restart docker
      - name: Join the images
        run: |
          version=${GITHUB_REF_NAME#v}
          for architecture in amd64 arm64; do
            docker load --input "shoal-image-$version-$architecture.tar.gz"
            docker tag "shoal:$version" "shoal:$architecture"
          done
          echo "FROM shoal:\$TARGETARCH" | docker build --platform linux/amd64,linux/arm64 --tag "shoal:$version" -
          docker run --rm --network none --entrypoint ctl "shoal:$version" --version
          mkdir dist
          docker save "shoal:$version" | gzip > "dist/shoal-image-$version.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: release-multi-architecture-image
          path: dist/
          if-no-files-found: error

  publish:
    needs: [tests, sdist, wheels, image, multi-architecture-image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
      - run: sha256sum shoal-* > SHA256SUMS
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" shoal-* SHA256SUMS --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "Shoal ${GITHUB_REF_NAME#v}" --notes "Read the [changelog]($changelog) before you upgrade."
