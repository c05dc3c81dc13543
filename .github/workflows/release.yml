# Publishes a release when a tag such as v0.3.0 is pushed. CONTRIBUTING.md has the steps before that.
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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with Cargo.toml, and extract the release notes
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml || { echo "::error::Cargo.toml does not have version $version"; exit 1; }
          awk -v heading="## [$version]" '/^## / { inside = index($0, heading) == 1; next } inside' CHANGELOG.md |
            sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" >notes.md
          test -s notes.md || { echo "::error::CHANGELOG.md has no section [$version]"; exit 1; }
      - uses: actions/upload-artifact@v4
        with:
          name: notes
          path: notes.md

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
    # Debian 12 determines the oldest glibc that the binaries run on: 2.36.
    container: docker.io/library/rust:1.95.0-bookworm
    env:
      ARCH: ${{ matrix.arch }}
      BUILD_COMMIT: ${{ github.sha }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the programs that the black-box tests use
        run: |
          apt-get update
          DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
            libfaketime mariadb-server pgbouncer postgresql python3-venv redis-server redis-tools
      - name: Build the Debian package, and run the black-box tests against its binary
        env:
          TEST_REQUIRED_PROGRAMS: libfaketime mariadb-server pgbouncer postgresql redis-server
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          DEBEMAIL=$(git log -1 --format=%ce) ./dev package
      - name: Check that the package installs and runs
        run: |
          apt-get install --yes ./target/package/debian/qiang_*.deb
          test "$(qiang --version 2>&1)" = "qiang ${GITHUB_REF_NAME#v}"$'\n'"commit $BUILD_COMMIT"
          cmp /usr/bin/qiang target/package/release/qiang
      - name: Collect the files
        run: |
          name=qiang-${GITHUB_REF_NAME#v}-linux-$ARCH
          mkdir dist "$name"
          cp target/package/release/{qiang,qiang-load,third-party.gz} LICENSE-* README.md CHANGELOG.md "$name"
          tar --create --gzip --file "dist/$name.tar.gz" "$name"
          # GitHub renames a file with a tilde, which a pre-release's package has.
          for deb in target/package/debian/*.deb; do cp "$deb" "dist/$(basename "$deb" | tr '~' -)"; done
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.arch }}
          path: dist

  publish:
    needs: [gate, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: actions/download-artifact@v4
        with:
          name: notes
      - uses: docker/setup-qemu-action@v3
      - uses: azure/setup-helm@v4
      - name: Log in to the registry
        run: |
          {
            echo "VERSION=${GITHUB_REF_NAME#v}"
            echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}"
          } >>"$GITHUB_ENV"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - name: Publish the image, with the same binaries
        run: |
          for arch in amd64 arm64; do
            mkdir -p "image-$arch/release"
            tar --extract --file "dist/qiang-$VERSION-linux-$arch.tar.gz" --strip-components 1 --directory "image-$arch/release"
            docker build --platform "linux/$arch" --tag "$IMAGE:$VERSION-$arch" --file server/package/Containerfile \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --label "org.opencontainers.image.version=$VERSION" \
              --label "org.opencontainers.image.revision=$GITHUB_SHA" "image-$arch"
            docker run --rm --platform "linux/$arch" "$IMAGE:$VERSION-$arch" --version
            docker push "$IMAGE:$VERSION-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE:$VERSION" "$IMAGE:$VERSION"-{amd64,arm64}
      - name: Publish the chart
        run: |
          sed -i "s|^  repository: qiang$|  repository: $IMAGE|" deploy/helm/qiang/values.yaml
          helm package deploy/helm/qiang --destination dist
          helm push "dist/qiang-$VERSION.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Publish the release, with checksums
        run: |
          (cd dist && sha256sum qiang* >SHA256SUMS)
          options=(--verify-tag --title "qiang $VERSION" --notes-file notes.md)
          [[ $VERSION != *-* ]] || options+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${options[@]}" dist/*
