#!/bin/sh
# Installs this folder's node or gateway as a service of systemd, and starts it. Run it as root.
# The files go to /etc/NAME and the data to /var/lib/NAME. It overwrites nothing.
set -eu
cd "$(dirname "$0")"
fail() { echo "Error: $*." >&2; exit 1; }

name=ss-govern
[ ! -e gateway.env ] || name=ss-govern-gateway
etc=/etc/$name
unit=/etc/systemd/system/$name.service

[ -d /run/systemd/system ] || fail "systemd does not run here; use $PWD/start.sh"
[ "$(id -u)" = 0 ] || fail "run this as root"
how="python3 -m venv /opt/ss-govern && /opt/ss-govern/bin/pip install '.[telemetry,gateway]'"
program=$(PATH=/opt/ss-govern/bin:$PATH; command -v ss-govern) ||
    fail "ss-govern is not installed; in a checkout, run: $how"
case $(readlink -f "$program") in /home/* | /root/* | /tmp/* | /var/tmp/*)
    fail "a service cannot see $program; in a checkout, run: $how"
esac
for path in "$etc" "$unit"; do
    [ ! -e "$path" ] || fail "$path exists, so $name is installed; see \`systemctl status $name\`"
done
[ ! -e data/node.json ] || fail "start.sh has made $PWD/data; stop it, and move that to /var/lib/$name"
if [ ! -e gateway.env ]; then
    env -i "$program" server --config ss-govern.toml --data-dir "/var/lib/$name" --check >/dev/null
fi

id "$name" >/dev/null 2>&1 ||
    useradd --system --user-group --home-dir "/var/lib/$name" --shell /usr/sbin/nologin "$name"
install -d -m 750 -g "$name" "$etc"
for file in *; do
    case $file in *.sh | *.service | data) continue ;; esac
    cp -RL "$file" "$etc/"
done
for file in "$etc/ss-govern.toml" "$etc/gateway.env"; do
    [ ! -e "$file" ] || sed -i "s|\"\./data\"|\"/var/lib/$name\"|; s|\([\" =]\)\./|\1$etc/|g" "$file"
done
chown -R "root:$name" "$etc"
chmod -R u=rwX,g=rX,o= "$etc"
sed "s|/opt/ss-govern/bin/ss-govern|$program|" "$name.service" >"$unit"
chmod 644 "$unit"

systemctl daemon-reload
systemctl enable --now "$name"
echo "$name is started; \`journalctl -u $name\` shows its log. Delete $PWD: it holds secrets."
