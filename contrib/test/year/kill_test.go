//go:build integration

package year

import (
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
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
	w.resolveAndVerify()
}

// killApproval loses the answer with which the plane admits a new machine, and repeats the command. A random kill rarely
// hits that request.
func (w *world) killApproval() {
	p := w.anyone(administrator, member)
	m := &machine{device: w.newDevice(), name: w.fresh("logger-"), labels: []string{moor, allLoggers}}
	w.newSecret(m)
	w.wake(m)
	line := w.cutOffApproval(p, m)
	w.rest() // the machine stops asking
	if !w.run(p, line).worked() {
		w.failf("a killed approval cannot be repeated: %s", line)
	}
	w.resolveAndVerify()
}

// cutOffApproval kills an approval as soon as the plane has the machine, and returns the command.
func (w *world) cutOffApproval(p *person, m *machine) string {
	w.run(p, "fleet whoami")
	line := "fleet approve " + m.console() + " --name " + m.name + m.labelFlags() + " --with-each"
	isNew := func(r wire.Machine) bool { return r.Name == m.name }
	for at := 1; !slices.ContainsFunc(w.records(p), isNew); at++ {
		if w.enter(p, line, at).exit != exitKilled {
			w.failf("the approval has ended before the plane had the machine")
		}
		w.wait(time.Second) // the plane finishes the last request
	}

	m.joined = time.Now()
	w.machines = append(w.machines, m)
	return line
}
