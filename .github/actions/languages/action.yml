name: Languages
description: Installs the versions of Python, Node.js, Java and Go that the clients require. The runners have older ones.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    # The scripts let the runner's Maven install Maven 3.10, where they need it.
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: 25
    - uses: actions/setup-go@v7
      with:
        go-version-file: sdk/go/go.mod
        cache: false
