#!/bin/sh
# Runs this folder's node or gateway in the foreground, with its data in ./data.
# install.sh runs it under systemd instead.
set -eu
cd "$(dirname "$0")"
PATH=$PATH:/opt/ss-govern/bin
# A shell with the operator's settings must not lend its admin token or its files.
unset SS_GOVERN_TOKEN SS_GOVERN_TLS_CA

if [ -e gateway.env ]; then
    set -a
    . ./gateway.env
    # Unquoted, so that each option is a word of its own.
    exec ss-govern gateway $GATEWAY_OPTIONS "$@"
fi
exec ss-govern server --config ss-govern.toml "$@"
