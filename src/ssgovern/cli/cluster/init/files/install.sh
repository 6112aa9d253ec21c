#!/bin/sh
# Installs this folder's node or gateway as a service of systemd, starts it, and waits until it
# answers. Run it as root. The files go to /etc/NAME and the data to /var/lib/NAME.
# After a failure, run it again. It never overwrites an installation that has succeeded.
# Its copy in /etc/NAME applies changes to the files there, and restarts the service.
set -eu
umask 022
cd "$(dirname "$0")"
fail() { echo "Error: $*." >&2; exit 1; }

name=ss-govern settings=ss-govern.toml extra=telemetry
[ ! -e gateway.env ] || name=ss-govern-gateway settings=gateway.env extra=gateway
etc=/etc/$name
unit=/etc/systemd/system/$name.service
unfinished=$etc/.unfinished
folder=$PWD

[ -d /run/systemd/system ] || fail "systemd does not run here; use $folder/start.sh"
[ "$(id -u)" = 0 ] || fail "run this as root"

# --- the command, as the service will see it
how="With a Python 3.15 or later outside any home directory, run in a checkout:
  umask 022 && python3.15 -m venv --clear /opt/ss-govern && /opt/ss-govern/bin/pip install '.[$extra]'
Then run this script again"
program=$(PATH=/opt/ss-govern/bin:$PATH; command -v ss-govern) ||
    fail "ss-govern is not installed. $how"
program=$(readlink -f "$program")
for path in "$program" "$(readlink -f "${program%/*}/python")"; do
    case $path in /home/* | /root/* | /tmp/* | /var/tmp/*)
        fail "a service cannot see $path. $how"
    esac
done
id "$name" >/dev/null 2>&1 ||
    useradd --system --user-group --home-dir "/var/lib/$name" --shell /usr/sbin/nologin "$name"

# Only a service with a port below 1024 gets the right to open one.
low='(port|[" ]-p)[" =]+([1-9][0-9]{0,2}|10[01][0-9]|102[0-3])([^0-9_]|$)'
capabilities=-all
! sed 's/#.*//' "$settings" | grep -Eq "$low" || capabilities=-all,+net_bind_service
as_service() (
    cd /
    setpriv --reuid "$name" --regid "$name" --init-groups --no-new-privs \
        --inh-caps "$capabilities" --ambient-caps "$capabilities" env -i "$program" "$@"
)
as_service --version >/dev/null || fail "the user $name cannot run $program. $how"

# --- the files
if [ ! "$folder" -ef "$etc" ]; then
    for path in "$etc" "$unit"; do
        [ ! -e "$path" ] || [ -e "$unfinished" ] ||
            fail "$path exists, so $name is installed; see \`systemctl status $name\`"
    done
    [ ! -e data/node.json ] ||
        fail "start.sh has made $folder/data; stop it, and move that to /var/lib/$name"
    install -d -m 750 -g "$name" "$etc"
    touch "$unfinished"
    for file in *; do
        case $file in start.sh | data | backups) continue ;; esac
        cp -RL "$file" "$etc/"
    done
    sed -i "s|\"\./data\"|\"/var/lib/$name\"|; s|\"\./backups\"|\"/var/lib/$name-backups\"|
        s|\([\" =]\)\./|\1$etc/|g" "$etc/$settings"
    mv "$etc/$name.service" "$unit"
    sed -i "s|/opt/ss-govern/bin/ss-govern|$program|" "$unit"
    chmod 644 "$unit"
    chown -R "root:$name" "$etc"
    chmod -R u=rwX,g=rX,o= "$etc"
fi
again="correct $folder/$settings or the cause above, and run this script again"
if [ "$name" = ss-govern ]; then
    mkdir -p -m 700 "/var/lib/$name"
    chown -R "$name:$name" "/var/lib/$name"
    # The unit makes every folder read-only but its own, so name the others in the settings.
    rm -f "$unit.d/folders.conf"
    written=$(as_service cluster probe --config "$etc/$settings" --folders) || fail "$again"
    echo "$written" | while read -r path; do
        case $path/ in
            /var/lib/$name/* | /var/lib/$name-backups/* | /var/log/$name/* | [!/]*) continue ;;
            /home/* | /root/* | /tmp/* | /var/tmp/*) fail "a service cannot see $path; $again"
        esac
        [ -d "$path" ] || install -d -m 700 -o "$name" -g "$name" "$path"
        setpriv --reuid "$name" --regid "$name" --init-groups test -w "$path" ||
            fail "the user $name cannot write to $path; $again"
        mkdir -p "$unit.d"
        # With the dash, the node also starts while that folder is missing.
        printf '[Service]\nReadWritePaths="-%s"\n' "$path" | sed 's/%/%%/g' >>"$unit.d/folders.conf"
    done
    as_service server --config "$etc/$settings" --check >/dev/null || fail "$again"
    probed="--config $etc/$settings"
else
    probed=$(. "$etc/$settings"; echo "$GATEWAY_OPTIONS")
fi
rm -f "$unit.d/low-ports.conf"
if [ "$capabilities" != -all ]; then
    mkdir -p "$unit.d"
    printf '%s\n' '[Service]' AmbientCapabilities=CAP_NET_BIND_SERVICE \
        CapabilityBoundingSet=CAP_NET_BIND_SERVICE >"$unit.d/low-ports.conf"
fi

# --- the start
state() { systemctl show --value --property "$1" "$name"; }
# Unquoted, so that each option is a word of its own.
probe() { as_service cluster probe $probed; }
give_up() {
    journalctl --sync
    journalctl --unit "$name" --since "@$began" --lines 25 --output cat --no-pager >&2
    [ ! -e "$unfinished" ] || systemctl disable --now --quiet "$name"
    fail "$name $1; $again"
}

systemctl daemon-reload
systemctl stop "$name"
! probe >/dev/null 2>&1 || fail "another program answers on the port of $name; $again"
began=$(date +%s)
systemctl enable --now --quiet "$name" || give_up "cannot be started"
pid=$(state MainPID)
runs() { [ "$pid" != 0 ] && [ "$(state MainPID)" = "$pid" ]; }
until answer=$(probe); do
    runs || give_up "has ended"
    [ $(($(date +%s) - began)) -lt 90 ] || give_up "does not answer after 90 s ($answer)"
    sleep 1
done
runs || give_up "has ended"

rm -f "$unfinished"
echo "$name is started, and $answer."
echo "\`journalctl -u $name\` shows its log."
[ "$folder" -ef "$etc" ] || echo "Delete $folder: it holds secrets."
