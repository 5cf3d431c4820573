#!/bin/sh
# Saves a backup into a folder, and keeps the newest ones there: see docs/operations/backup-and-recovery.md.
# Usage: nightly-backup.sh <folder> [<number of backups to keep>]
# The command `rxraft` must be in the PATH. It reads RXRAFT_ENDPOINT and RXRAFT_TOKEN.
set -eu
umask 077
folder=${1:?give the folder for the backups}
keep=${2:-14}
[ "$keep" -ge 1 ] || { echo "keep at least 1 backup" >&2; exit 2; }

mkdir -p "$folder"
# If this fails, the script ends here. So failed nights never delete the last good backups.
rxraft backup "$folder/nightly-$(date -u +%Y%m%dT%H%M%SZ).backup" --timeout-s 600 --yes

# The names sort by time.
cd "$folder"
printf '%s\n' nightly-*.backup | sort -r | tail -n "+$((keep + 1))" | while read -r old; do rm -- "$old"; done
