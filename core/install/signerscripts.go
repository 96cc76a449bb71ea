package install

import (
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/system/agentpath"
)

// These scripts run on whatever agent a machine has when they arrive, which a rollback may have changed
// since the plane last got its report. They tell an agent of 1edeeb83 by the exit code 2, with which it refuses the flag
// --number before it changes anything.

// RemoveSignersScript removes signers from the agent in $data. Its arguments are the flag --number and the
// fingerprints. It ends as `agentd signers rm` does: the exit code 5 means that the machine lacked a key, and has lost
// the others.
//
// It also serves the agent of 1edeeb83, which lacks the flag, and leaves a limited key in its file, where the next update
// would find it.
const RemoveSignersScript = `number=$1; shift
said=$("$data/current/agentd" signers rm "$number" "$@" --data "$data" 2>&1)
code=$?
if [ $code = 2 ]; then
  "$data/current/agentd" signers rm "$@" --data "$data"
  code=$?
elif [ -n "$said" ]; then
  printf '%s\n' "$said" >&2
fi
file=$data/` + agentpath.LimitedSignersFile + `
for key; do
  grep -qsF "` + signerfile.NarrowedKeyPrefix + `$key " "$file" || continue
  (umask 077; grep -vF "` + signerfile.NarrowedKeyPrefix + `$key " "$file" >"$file.$$"; [ $? -le 1 ]) && mv "$file.$$" "$file" && continue
  rm -f "$file.$$"; echo "cannot remove $key from $file" >&2; exit 1
done
exit $code`

// RemoveSignersOrder is RemoveSignersScript as the script of an order. A machine that lacks a key has not failed.
const RemoveSignersOrder = `data=${FLEET_AGENTD%/current/agentd}
said=$(exec 2>&1; ` + RemoveSignersScript + `)
code=$?
case $code in 0 | 5) exit 0; esac
printf '%s\n' "$said" >&2; exit $code`

// SyncSignersOrder is the script of an order that gives an agent the team's list. Its arguments are the pieces of the list,
// an empty word, the words of the command, the flag --number, and the former keys.
//
// It also serves the agent of 1edeeb83, which only loses these keys, because it could not refuse a late addition.
const SyncSignersOrder = `list=; while [ -n "$1" ]; do list=$list$1; shift; done
words=$2; shift 2
printf %s "$list" | "$FLEET_AGENTD" $words "$1"
code=$?
[ $code = 2 ] || exit $code
[ $# = 1 ] || (` + RemoveSignersOrder + `) || exit
echo "this agent is too old for a team's list, so it has only lost the former keys; update it" >&2; exit 1`
