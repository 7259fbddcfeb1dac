name: try the action
on: workflow_dispatch
permissions:
  contents: read
jobs:
  cluster:
    runs-on: ubuntu-24.04
    strategy:
      matrix:
        sudo: ["true", "false"]
    steps:
      - uses: actions/checkout@v5
      - uses: ./
        with:
          sudo: ${{ matrix.sudo }}
          flags: --apply examples/counter/counter.yaml
      - run: kubectl exec counter-0 -- /stead demo get http://counter-1.counter:8080/
