name: Stead
description: Installs a release of Stead and starts a Kubernetes cluster for the following steps
inputs:
  version:
    description: The tag of the release, or latest
    default: latest
  url:
    description: The directory of a release on another server, in place of the version
    default: ""
  flags:
    description: Flags of `stead up`, separated by white space; put values with spaces into a file for --config
    default: ""
  sudo:
    description: With false, the cluster runs as the runner's user
    default: "true"
runs:
  using: composite
  steps:
    - shell: bash
      env:
        RELEASES: ${{ github.server_url }}/${{ github.action_repository || github.repository }}/releases
        VERSION: ${{ inputs.version }}
        URL: ${{ inputs.url }}
        FLAGS: ${{ inputs.flags }}
        USES_SUDO: ${{ inputs.sudo }}
      run: |
        case $USES_SUDO in
          true) runner=(sudo --preserve-env=KUBECONFIG) ;;
          false) runner=() ;;
          *) echo "the input sudo takes true or false" >&2; exit 1 ;;
        esac
        [ "$(id -u)" != 0 ] || runner=()
        if [ "$VERSION" = latest ]; then release=latest/download; else release=download/$VERSION; fi
        if [ -w /usr/local/bin ] || sudo -n true 2> /dev/null; then prefix=/usr/local; else prefix=$HOME/.local; fi
        PREFIX=$prefix sh "$GITHUB_ACTION_PATH/install.sh" "${URL:-$RELEASES/$release}"
        echo "$prefix/bin" >> "$GITHUB_PATH"
        read -r -a flags <<< "${FLAGS//$'\n'/ }"
        "${runner[@]}" "$prefix/bin/stead" up --bind-address 127.0.0.1 --eviction-hard 'nodefs.available<100Mi' --wait "${flags[@]}"
