package year

import (
	"cmp"
	"strings"
)

// change is a command that can be killed halfway.
type change struct {
	by   *person
	line string
	// apply changes the model. It can be nil.
	apply func()
	// shows reports whether any effect of the command can be seen. Once fleet is content, all effects must then be there.
	// It is nil for a command that people do not forget.
	shows func() bool
	// suffices, if it is not nil, reports whether the person has what the command was for, and so does not repeat it.
	suffices func() bool
}

// usualWrites stands in for a kind of command that has not run yet.
const usualWrites = 40

func (w *world) carryOut(c change) {
	words := strings.Fields(c.line)
	kind := words[1]
	if kind == "team" || kind == "release" {
		kind += " " + words[2]
	}
	if !w.killNext || !w.survivesKill(c, kind) {
		w.writes[kind] = w.mustf(c.by, "%s", c.line).writes
	}
	if c.apply != nil {
		c.apply()
	}
}

// survivesKill kills a command at a random request, and reports whether the change has come about all the same.
func (w *world) survivesKill(c change, kind string) bool {
	w.run(c.by, "fleet whoami")
	at := 1 + int(w.dice.Float64()*float64(cmp.Or(w.writes[kind], usualWrites)))
	forgets := w.oneIn(2)
	if r := w.enter(c.by, c.line, at); r.exit != exitKilled {
		return r.worked()
	}
	w.killNext = false
	w.counts["killed: "+kind]++
	if c.shows == nil {
		return c.suffices != nil && c.suffices()
	}
	if !forgets && w.run(c.by, c.line).worked() {
		return true
	}
	w.tellf("%s leaves it at that", c.by.name)
	w.wakeAll()
	w.followHints(w.anyone(administrator, member))
	return c.shows()
}

// killCommand plays events until one of their commands has been killed.
func (w *world) killCommand() {
	w.killNext = true
	for w.killNext {
		pick(w, []func(){w.publishForAll, w.promote, w.takeBack, w.rotateSecret, w.personComes, w.personGoes, w.machineMoves,
			w.flashAgain, w.machineRetires})()
	}
	w.settle()
}
