name: Prepare
description: Installs the languages and tools that the scripts in .ci and deploy expect

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - uses: actions/setup-node@v6
      with:
        node-version: 26
        package-manager-cache: false
    - run: bash .ci/runner
      shell: bash
