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

// shortenList truncates the sessions' command lines so that together they fit in maxListedArgv bytes.
func shortenList(list []wire.Session) {
	if len(list)*maxShownArgv <= maxListedArgv {
		return
	}
	for i := range list {
		if argv, cut := shownArgv(list[i].Argv, maxListedArgv/len(list)); cut {
			list[i].Argv, list[i].ArgvCut = argv, true
		}
	}
}

// shownArgv truncates argv so that its JSON encoding fits into `budget` bytes. `cut` reports whether anything was
// removed.
func shownArgv(argv []string, budget int) (shown []string, cut bool) {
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
