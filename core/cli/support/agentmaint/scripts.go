package agentmaint

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/install"
)

// UpdateScript is the script of an update.
const UpdateScript = `exec "$FLEET_AGENTD" update "$@"`

// WatchedUpdateScript is the script for an update whose new version must keep running for the period in $1. If the current
// agent has no --stay-up, the script updates it first, and lets the new version do the watching.
const WatchedUpdateScript = `period=$1; shift
watches() { "$FLEET_AGENTD" help update | grep -q -e --stay-up; }
watches || "$FLEET_AGENTD" update "$@" || exit
watches || exit 0
exec "$FLEET_AGENTD" update --stay-up "$period" "$@"`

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

// RequireKnownPluginsScript precedes the update of an agent that does not guard its plugins itself. It fails if the machine has a
// vendor's plugin that is not one of the words in $1.
const RequireKnownPluginsScript = `known=$1; shift
for file in "${FLEET_AGENTD%/*}"/fleet-probe-* "${FLEET_AGENTD%/*}"/fleet-service-*; do
  [ -f "$file" ] && [ ! -L "$file" ] || continue
  name=${file##*/fleet-}
  case " $known " in *" $name "*) continue ;; esac
  echo "the machine would lose the plugin $name; install it on your computer, or update with --remove-plugin $name" >&2
  exit 9
done
`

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
	case UpdateScript:
		return call("update", args)
	case WatchedUpdateScript:
		return call("update --stay-up", args)
	case RequireKnownPluginsScript + UpdateScript:
		return call("update", args[1:])
	case RequireKnownPluginsScript + WatchedUpdateScript:
		return call("update --stay-up", args[1:])
	case install.SyncSignersOrder: // the pieces of the list end with an empty word, and the arguments of agentd follow
		if i := slices.Index(args, ""); i >= 0 && i+1 < len(args) {
			return call(args[i+1], nil)
		}
		return call("", []string{"with a long input, such as the keys of a team"})
	}

	return argv
}
