package agentmaint

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/install"
)

// UpdateScript unpacks the order's artifact, and runs that version's agentd update with the script's arguments. The
// installed version only delivers the files, so neither its age nor a fault in its updater is an obstacle (R4).
const UpdateScript = `(umask 022; gzip -dc ./*.tar.gz | tar -xf -) && ./agentd version | grep -q '^agentd ' ||
  { echo "cannot unpack and run the new agent, so nothing was changed" >&2; exit 1; }
exec ./agentd update --data "${FLEET_AGENTD%/current/agentd}" "$@"`

// InstalledUpdateScript is the script of an update that brings nothing newer, such as a downgrade.
const InstalledUpdateScript = `exec "$FLEET_AGENTD" update "$@"`

// RollbackScript runs agentd with the arguments "rollback" and optionally "--forward". A rollback leaves an older agent, which
// may swap its two versions each time. For such an agent, the script applies the rule of steps.RollBack.
const RollbackScript = `if "$FLEET_AGENTD" help rollback | grep -q -e --forward; then exec "$FLEET_AGENTD" "$@"; fi
cd "${FLEET_AGENTD%/current/agentd}" || exit
version() { target=$(readlink "$1") && echo "${target##*/}"; }
is_held() { [ -L previous ] && [ "$(cat held 2>/dev/null)" = "$(version previous)" ]; }
rolled_back() { is_held || [ "$(cat rolled-back 2>/dev/null)" = "$(version previous) $(version current)" ]; }
if [ -L previous ] && "$FLEET_AGENTD" status --json | grep -q "\"artifact\": *\"$(version previous)\""; then
  echo "the machine is still switching versions; try again in a minute" >&2; exit 1
fi
if [ "${2-}" = --forward ]; then
  rolled_back || { echo "has no rollback to undo"; exit 0; }
  "$FLEET_AGENTD" rollback && rm -f held
  exit
fi
rolled_back && { echo "already rolled back (--forward undoes that)"; exit 0; }
(umask 077; echo "$(version current) $(version previous)" >rolled-back)
"$FLEET_AGENTD" rollback && exit
code=$?
is_held && rm -f held
exit $code`

// AddSignersScript runs agentd with the keys in $1 as its standard input. The keys are passed as an argument because
// fleet stores arguments but not input, and fleet order retry needs them. Exit code 2 means that the agent was rolled
// back to a version without --number.
const AddSignersScript = `keys=$1; shift
printf %s "$keys" | "$FLEET_AGENTD" "$@"
code=$?
[ $code = 2 ] || exit $code
echo "this agent is too old to add keys by an order; update it" >&2; exit 1`

// ShortenMaintenanceScript shortens one of fleet's own maintenance scripts to the agentd command that it runs, for display. It
// returns any other command unchanged, so that nobody can disguise a command as maintenance. argv may be truncated.
func ShortenMaintenanceScript(argv []string) []string {
	if len(argv) < 5 || argv[0] != "/bin/sh" || argv[1] != "-c" {
		return argv
	}

	call := func(verbs string, args []string) []string { return append(strings.Fields("agentd "+verbs), args...) }
	args := argv[4:]
	switch argv[2] {
	case AgentdScript, RollbackScript:
		return call("", args)
	case AddSignersScript: // the keys are the input, and a reader needs them most
		return call("", slices.Concat(args[1:], args[:1]))
	case install.RemoveSignersOrder:
		return call("signers rm", args[1:])
	case UpdateScript, InstalledUpdateScript:
		return call("update", args)
	case install.SyncSignersOrder: // the pieces of the list end with an empty word, and the arguments of agentd follow
		if i := slices.Index(args, ""); i >= 0 && i+1 < len(args) {
			return call(args[i+1], nil)
		}
		return call("", []string{"with a long input, such as the keys of a team"})
	}

	return argv
}
