package session

import (
	"encoding/json"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// Size limits for JSON-encoded command arguments, in bytes.
const (
	maxShownArgv  = 8 << 10 // for one session
	maxListedArgv = 3 << 20 // for a list, because a client reads at most 4 MiB
)

// truncateListedArgv truncates the sessions' command lines so that together they fit in maxListedArgv bytes.
func truncateListedArgv(list []wire.Session) {
	if len(list)*maxShownArgv <= maxListedArgv {
		return
	}
	for i := range list {
		if argv, cut := truncateArgv(list[i].Argv, maxListedArgv/len(list)); cut {
			list[i].Argv, list[i].ArgvCut = argv, true
		}
	}
}

// truncateArgv truncates argv so that its JSON encoding fits into `budget` bytes. `cut` reports whether anything was
// removed.
func truncateArgv(argv []string, budget int) (shown []string, cut bool) {
	for _, arg := range argv {
		b, _ := json.Marshal(arg[:min(len(arg), budget)]) // cannot fail for a string
		if len(b) >= budget {
			// JSON escaping expands one byte to at most six.
			return append(shown, strings.ToValidUTF8(arg[:min(len(arg), budget/6)], "")), true
		}
		budget -= len(b) + len(",")
		shown = append(shown, arg)
	}
	return shown, false
}
