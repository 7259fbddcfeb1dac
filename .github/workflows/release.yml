# For a tag such as v1.2.3: the packages for amd64 and arm64, the install script, and the container image.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - run: rustup update stable && sudo apt-get update && sudo apt-get install --yes libseccomp-dev
      - run: cargo xtask package --output packages
      - name: The binary has the tag's version and runs the example
        run: |
          target/release/stead version | grep --fixed-strings "stead ${GITHUB_REF_NAME#v} "
          sudo target/release/stead run --apply examples/counter --wait -- true
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: packages/stead*

  publish:
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          path: packages
          merge-multiple: true
      - name: Push the image
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "packages/stead-$version-image-$architecture.tar"
            docker tag "stead:$version" "$image:$version-$architecture"
            docker push "$image:$version-$architecture"
          done
          docker buildx imagetools create --tag "$image:$version" --tag "$image:latest" "$image:$version-amd64" "$image:$version-arm64"
      - name: Publish the files
        run: |
          url=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME
          sed "s|^RELEASE_URL=|&$url|" install.sh > packages/install.sh
          (cd packages && sha256sum stead* install.sh > SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --notes-file CHANGELOG.md packages/*
