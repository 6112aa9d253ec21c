#!/usr/bin/env bash
# Format the source of web pages: `templates` with DjHTML, or `assets`, which are CSS and
# JavaScript, with Prettier. Only Prettier needs npm. With `--check`, no file is changed.
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:?templates or assets}
check=${2:-}
# DjHTML only indents. The limit leaves room for a block tag, which must stay on one line.
line_length_max=200

sources() {
    git ls-files --cached --others --exclude-standard -- "$@" | while read -r file; do
        [ ! -f "$file" ] || echo "$file"
    done
}

# shellcheck disable=SC2046
case $kind in
    templates)
        .venv/bin/djhtml --tabwidth 2 ${check:+--check} $(sources 'src/*.html')
        if grep -nE "^.{$line_length_max}." $(sources 'src/*.html') | cut -d: -f1,2; then
            echo "These lines have more than $line_length_max characters. Break them at about 100." >&2
            exit 1
        fi
        ;;
    assets)
        tool=scripts/prettier
        if ! cmp -s $tool/package-lock.json $tool/node_modules/.stamp; then
            npm ci --prefix $tool --ignore-scripts --no-audit --no-fund --loglevel error
            cp $tool/package-lock.json $tool/node_modules/.stamp
        fi
        $tool/node_modules/.bin/prettier --log-level warn "${check:---write}" \
            $(sources '*.css' '*.js' ':!*.min.js')
        ;;
    *) echo "$0: unknown kind '$kind'; use templates or assets" >&2; exit 2 ;;
esac
