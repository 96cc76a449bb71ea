package year

import (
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

func (w *world) carryOut(c change) {
	if !w.killNext || !w.survivesKill(c) {
		w.mustf(c.by, "%s", c.line)
	}
	if c.apply != nil {
		c.apply()
	}
}

// survivesKill kills a command at a random write to the network, and reports whether the change has come about all the same.
func (w *world) survivesKill(c change) bool {
	w.run(c.by, "fleet whoami")
	at := 1 + w.dice.IntN(pick(w, []int{25, 50, 90})) // a label takes few writes, and a version many
	forgets := w.oneIn(2)
	if r := w.enter(c.by, c.line, at); r.exit != exitKilled {
		return r.worked()
	}
	w.killNext = false
	w.counts["killed: "+strings.Fields(c.line)[1]]++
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
		w.anyChange()
	}
	w.settle()
}
