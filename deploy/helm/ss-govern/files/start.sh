#!/bin/sh
# Only pods from the chart of version 0.5 or earlier run this script, if they restart before an
# upgrade has replaced them.
#
# The first three pods are the candidates (nodes 1 to 3) and found the cluster together. Any
# other pod, or a candidate that lost its volume, joins with the next free id and stores that id
# on its volume.
set -eu
set_name=${HOSTNAME%-*}
ordinal=${HOSTNAME##*-}
identity=$SS_GOVERN_DATA_DIR/node.json
address() { echo "$set_name-$1.$POD_DOMAIN:7420"; }
nodes() { ss-govern cluster nodes --timeout 5; }

is_founder() {
    [ "$ordinal" -lt 3 ] || return 1
    if [ -e "$identity" ]; then grep -q "\"node_id\": $((ordinal + 1))," "$identity"; return; fi
    # Founding needs all three pods, so a cluster that answers was founded earlier.
    ! nodes >/dev/null 2>&1
}

if [ -z "$POD_ZONE" ] && [ -n "${ZONE_LOOKUP:-}" ]; then
    # The registry must start while the API server is away.
    POD_ZONE=$(ss-govern kubernetes zone "$POD_HOST") || echo "starting without a zone" >&2
fi
# Without zones, each host counts as one, so that copies go to different hosts where possible.
export SS_GOVERN_NODE_ZONE="${POD_ZONE:-$POD_HOST}"
export SS_GOVERN_NODE_NAME="$HOSTNAME"
SS_GOVERN_LISTEN_ADVERTISE=$(address "$ordinal")
export SS_GOVERN_LISTEN_ADVERTISE
if ss-govern server --help | grep -q -- --cluster-peers; then
    # The image is newer than the pod, so the node chooses its id by itself.
    exec ss-govern server --config /etc/ss-govern/cluster.toml --cluster-peers "$SS_GOVERN_SERVER"
fi
if is_founder; then
    export SS_GOVERN_NODE_ID=$((ordinal + 1))
    export SS_GOVERN_CLUSTER_CANDIDATES="1@$(address 0),2@$(address 1),3@$(address 2)"
    exec ss-govern server --config /etc/ss-govern/cluster.toml
fi

# Pods that start together would get the same id: each waits for the one before it.
before=$set_name-$((ordinal - 1))
while [ "$ordinal" -ge 3 ] && [ ! -e "$identity" ]; do
    if nodes | grep -q " $before "; then break; fi
    echo "waiting until $before is a node of the cluster" >&2
    sleep 2
done
exec ss-govern cluster join --to "$SS_GOVERN_SERVER" --data-dir "$SS_GOVERN_DATA_DIR" \
    --config /etc/ss-govern/cluster.toml
