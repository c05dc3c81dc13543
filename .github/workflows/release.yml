# Publishes a release when a tag such as v0.12.0 is pushed. CONTRIBUTING.md has the steps before that.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with Cargo.toml
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml || { echo "::error::Cargo.toml does not have version $version"; exit 1; }

  gate:
    needs: version
    uses: ./.github/workflows/ci.yml

  # Profile-guided optimization runs the binary, so each architecture is built on its own hardware.
  build:
    needs: version
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    container:
      # Binaries from Debian 12 also run on older systems, down to RHEL 9.
      image: docker.io/library/rust:1.100.1-bookworm
      # The image is built and tested in namespaces.
      options: --privileged --init
    env:
      BUILD_COMMIT: ${{ github.sha }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-go@v7
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 17
      - uses: azure/setup-helm@v5
      - name: Build and test the release
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          DEBEMAIL=$(git log -1 --format=%ce) RELEASE_IMAGE=ghcr.io/${GITHUB_REPOSITORY,,} ./dev release
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          path: target/dist

  publish:
    needs: [gate, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v8
      - name: Take the files that suit all architectures from one build
        run: |
          mv amd64 dist
          mv arm64/*arm64* dist
          grep arm64 arm64/SHA256SUMS >>dist/SHA256SUMS
          (cd dist && sha256sum --check SHA256SUMS)
      - uses: azure/setup-helm@v5
      - name: Log in to the registry
        run: |
          {
            echo "VERSION=${GITHUB_REF_NAME#v}"
            echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}"
          } >>"$GITHUB_ENV"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - name: Publish the image
        run: |
          for arch in amd64 arm64; do
            docker load --input "dist/qiang-image-$VERSION-$arch.tar.gz"
            docker tag "localhost/qiang:$VERSION-$arch" "$IMAGE:$VERSION-$arch"
            docker push "$IMAGE:$VERSION-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE:$VERSION" "$IMAGE:$VERSION"-{amd64,arm64}
      - name: Publish the chart
        run: helm push "dist/qiang-$VERSION.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Publish the release
        run: |
          sed -i "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" dist/notes.md
          options=(--verify-tag --title "qiang $VERSION" --notes-file dist/notes.md)
          [[ $VERSION != *-* ]] || options+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${options[@]}" dist/qiang* dist/SHA256SUMS
