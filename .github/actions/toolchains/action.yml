name: Toolchains
description: Puts the JDK, Maven and Node.js that the project needs on the PATH.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    - run: |
        micromamba create -y -p /opt/toolchains -c conda-forge openjdk=25 maven=3.10 nodejs=26
        echo /opt/toolchains/bin >> "$GITHUB_PATH"
      shell: bash
