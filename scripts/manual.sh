#!/usr/bin/env bash
# Copies the manual and the files in deploy/ to a directory, for readers without the sources: scripts/manual.sh DIR
set -euo pipefail
unset CDPATH
mkdir -p "${1:?manual.sh: name the directory: manual.sh DIR}"
manual=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")/.."

{
  printf '%s\n' README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md NOTICE
  find docs -type f \( -name '*.md' -o -path 'docs/pictures/*' \)
  find deploy -maxdepth 1 -type f
  find -L deploy/chart -type f
} | while read -r file; do install -D -m 644 "$file" "$manual/$file"; done

# Links to source code would be dead in the copy. They become text that names the file.
find "$manual" -name '*.md' -printf '%P\n' | while read -r page; do
  folder=$(dirname "$page")
  { grep -oP '\]\(\K[^):\s#]+' "$page" || true; } | sort -u | while read -r target; do
    if [[ -e $folder/$target && ! -e $manual/$folder/$target ]]; then
      path=$(realpath --no-symlinks --relative-to=. "$folder/$target")
      destination="\($target(#[^)]*)?\)"
      sed -i -E "$manual/$page" \
        -e "s|\[\`?$path/?\`?\]$destination|\`$path\` in the sources|g" \
        -e "s|\[([^][]*)\]$destination|\1 (\`$path\` in the sources)|g"
    fi
  done
done
