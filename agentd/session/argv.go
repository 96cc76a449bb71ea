package session

import (
	"encoding/json"
	"strings"

	"fleet.example/fleet/core/wire"
)

// Limits of the JSON of arguments, in bytes.
const (
	maxShownArgv  = 8 << 10 // for one session
	maxListedArgv = 3 << 20 // for a list, because a client reads at most 4 MiB
)

// shortenList cuts long commands further if the list has very many sessions.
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

// shownArgv returns as much of a command as fits into room, and whether the end is missing.
func shownArgv(argv []string, room int) (shown []string, cut bool) {
	for _, arg := range argv {
		b, _ := json.Marshal(arg[:min(len(arg), room)]) // a string always has a JSON form
		if len(b) >= room {
			// JSON needs at most six bytes for one byte.
			return append(shown, strings.ToValidUTF8(arg[:min(len(arg), room/6)], "")), true
		}
		room -= len(b) + len(",")
		shown = append(shown, arg)
	}
	return shown, false
}
