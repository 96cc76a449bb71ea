//go:build integration

package year

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
)

// A few commands are this many for one problem, and this many for all that a few events have left.
const (
	stepsForOne = 3
	stepsForAll = 12
)

// resolveAndVerify makes fleet content, and then asks the model.
func (w *world) resolveAndVerify() {
	w.followHints(w.anyone(administrator, member))
	w.verify()
}

// sitting is the time from a person's first `fleet` until nothing needs attention.
type sitting struct {
	*world
	person *person
	taken  map[string][]remedy.Step // by problem
	// before is what the team had before the first command.
	before      []holding
	firstWarned int // an index into world.warned; a step can lead to another sitting
}

// followHints returns the number of steps that it took to make fleet content.
func (w *world) followHints(p *person) (steps int) {
	w.sittings++
	defer func() { w.sittings-- }()

	if w.sittings > 2 {
		w.failf("the hints go in a circle")
	}

	killNext := w.killNext
	w.killNext = false
	s := &sitting{world: w, person: p, firstWarned: len(w.warned), taken: map[string][]remedy.Step{}}
	for items := s.ask(); len(items) > 0; items = s.ask() {
		if steps == stepsForAll {
			w.failf("fleet is not content after %d steps", steps)
		}
		if !slices.ContainsFunc(items, s.seeTo) {
			w.failf("no hint is left for %s: %s", items[0].Kind, items[0].Problem)
		}
		steps++
	}

	s.verifyNoLoss()
	w.killNext = killNext
	return steps
}

// ask types `fleet` when the machines have done their work, and returns what needs attention.
func (s *sitting) ask() []advice.Item {
	s.rest()
	for _, d := range s.devices {
		d.locked(func() { s.check(d.problem) })
	}

	screen := s.run(s.person, "fleet").screen
	if strings.Contains(screen, "Nothing needs attention.") {
		return nil
	}
	if strings.Contains(screen, "fleet overview\n") {
		screen = s.run(s.person, "fleet overview").screen
	}

	// The document tells conditions from commands, which a person does by reading.
	items := query[struct{ Attention []advice.Item }](s.world, s.person, "fleet overview").Attention
	if len(items) == 0 {
		s.failf("fleet is not content, and names no problem")
	}

	for _, item := range items {
		s.counts["shown: "+item.Kind]++
		for _, step := range item.Steps {
			if !strings.Contains(screen, step.Command+"\n") || !strings.Contains(screen, step.Destroys) {
				s.failf("fleet has not printed the step %+v", step)
			}
		}
	}

	return items
}

// seeTo takes the first new step of an item whose condition holds. It returns false if there is none.
func (s *sitting) seeTo(item advice.Item) bool {
	for _, step := range item.Steps {
		if step.Effect == remedy.Looks {
			s.look(item, step)
			continue
		}

		if slices.Contains(s.taken[item.Problem], step) || !s.take(item, step) {
			continue
		}

		s.counts["hint: "+item.Kind]++
		s.taken[item.Problem] = append(s.taken[item.Problem], step)
		if len(s.taken[item.Problem]) > stepsForOne {
			s.failf("one problem takes more than %d steps: %s", stepsForOne, item.Problem)
		}

		return true
	}

	return false
}

// look runs a command that only shows more, the first time that the year has such a problem.
func (s *sitting) look(item advice.Item, step remedy.Step) {
	needsRelay := strings.HasPrefix(step.Command, "fleet checks") || strings.HasPrefix(step.Command, "fleet shell")
	if step.Command == "" || step.WhoToAsk != "" || needsRelay || s.counts["hint: "+item.Kind] > 0 {
		return
	}
	if exit := s.run(s.person, step.Command).exit; exit == fault.Usage || exit == fault.NotFound {
		s.failf("a hint does not work as printed: %s", step.Command)
	}
}

func (s *sitting) take(item advice.Item, step remedy.Step) bool {
	if step.Command == "" {
		return s.doByHand(item, step)
	}
	if !s.conditionHolds(item, step) {
		return false
	}
	if s.before == nil {
		s.before = s.holdings(s.person)
	}

	if step.Destroys != "" && step.Effect == remedy.Removes {
		s.noteWarning(strings.Fields(step.Command))
	}

	for _, p := range s.addressees(step) {
		s.typeHint(p, step.Command)
	}

	if item.Kind == "release_back_lost" {
		s.noteRepeatedBack(s.named(item.Machines...))
	} else {
		s.noteEffect(strings.Fields(step.Command))
	}

	return true
}

// noteRepeatedBack records a rollback that only these machines had taken. Machines with another lost version keep it.
func (s *sitting) noteRepeatedBack(returned []*machine) {
	var kept []*version
	for _, m := range s.machines {
		if v := s.wanted(logger, m); v != nil && v.keptBy != nil && !slices.Contains(returned, m) {
			kept = append(kept, v)
		}
	}
	s.noteBack(s.latest(logger, returned...))
	s.versions = append(s.versions, kept...)
}

func (w *world) typeHint(p *person, hint string) {
	for line := range strings.SplitSeq(hint, " && ") {
		if !w.run(p, line).worked() {
			w.failf("a hint does not work as printed: %s", line)
		}
	}
}

func (s *sitting) addressees(step remedy.Step) []*person {
	switch named := where(s.people, func(p *person) bool { return p.name == step.WhoToAsk }); {
	case len(named) > 0:
		return named
	case step.WhoToAsk == "":
		return []*person{s.person}
	case strings.HasPrefix(step.WhoToAsk, "an administrator"), strings.HasPrefix(step.WhoToAsk, "an owner"):
		return []*person{s.anyone(administrator)}
	case !strings.Contains(step.WhoToAsk, " "):
		s.failf("a hint names %s, who is not in the team", step.WhoToAsk)
	}
	return s.withRole(administrator, member) // such as "the colleague who has made it"
}

// named returns the machines in service that have one of these names or IDs.
func (w *world) named(names ...string) []*machine {
	return where(w.machines, func(m *machine) bool { return slices.Contains(names, m.name) || slices.Contains(names, m.id()) })
}

// conditionHolds answers the "if" of a step from what the people know.
func (s *sitting) conditionHolds(item advice.Item, step remedy.Step) bool {
	machines := s.named(strings.Fields(step.Command)...)
	switch {
	case strings.Contains(step.Command, "fleet.silence="):
		return len(machines) > 0 && !machines[0].isOn() && s.oneIn(3)
	case strings.HasSuffix(step.Command, " --again"): // the story's machines do not ask
		return false
	case strings.HasPrefix(step.Command, "fleet delete"):
		return len(machines) == 0 || item.Kind == "not_at_plane"
	case strings.HasPrefix(step.Command, "fleet release promote"):
		_, name, _ := strings.Cut(step.Command, "=")
		return slices.Contains(s.promoted, name)
	case strings.HasPrefix(step.Command, "fleet order retry"):
		return !strings.Contains(step.Command, brokenSuffix)
	case strings.HasPrefix(step.Text, "if the version is the cause"): // in the story, no broken version becomes good
		return false
	case strings.HasSuffix(step.Text, " is in the team"): // the step for that comes first
		return false
	case strings.HasPrefix(step.Command, "fleet team sync --keep"): // the story has no key outside the team
		return false
	}

	return true
}

// noteEffect tells the model of a decision that a hint has made.
func (s *sitting) noteEffect(words []string) {
	for _, v := range s.versions {
		if slices.Contains(words, "promote") && slices.Contains(words, v.release+"="+v.name) {
			v.selectors = append(v.selectors, allLoggers)
		}
	}

	for _, m := range s.named(words...) {
		switch {
		case words[1] == "delete":
			s.joinAgain(m)
		case words[2] == "back":
			s.returnTo(s.latest(words[3], m), m.name)
		}
	}
}

func (s *sitting) joinAgain(m *machine) {
	if m.joined.Before(s.restoredTo) || s.restoredTo.IsZero() {
		s.failf("fleet sends somebody to %s, although no restore has lost it", m.name)
	}
	m.switchOff()
	s.machines = without(s.machines, m)
	flags := m.labelFlags()
	if slices.ContainsFunc(s.records(s.person), func(r wire.Machine) bool { return r.Name == m.name }) {
		flags += " --replace" // the backup has the disk before it
	}
	s.enroll(m, flags)
	s.machines = append(s.machines, m)
}

// doByHand takes a step that has no command.
func (s *sitting) doByHand(item advice.Item, step remedy.Step) bool {
	machines := s.named(item.Machines...)
	if item.Kind == "paused" {
		machines = s.machines
	}

	switch {
	case strings.Contains(step.Text, "publish a") && item.Kind == "release_stopped":
		s.publishAgain(item.Problem)
	case strings.Contains(step.Text, "--only") && strings.Contains(step.Text, tide):
		s.publish(s.person, tide, coast, " --only")
	case strings.Contains(step.Text, "publish it again"):
		s.publishAgain(step.Text)
	case item.Kind == "not_in_team" && step.WhoToAsk != "": // the colleague goes on
		s.person = s.addressees(step)[0]
	case strings.Contains(step.Text, "--each"):
		s.verifyNoLoss() // the person's own copy must not hide a loss
		s.typeHint(s.person, syncHint.FindString(step.Text)+s.eachFlag(s.person))
	case step.WhoToAsk == "someone with access to the machine" && slices.ContainsFunc(machines, func(m *machine) bool { return !m.isOn() }):
		s.wake(machines...)
	case strings.HasPrefix(step.Text, "wait"):
		s.tellf("%s waits", s.person.name)
		s.wait(5 * time.Minute)
	default:
		return false
	}

	return true
}

var syncHint = regexp.MustCompile(`fleet release sync \w+( --again \S+)*`)

func (s *sitting) publishAgain(text string) {
	if strings.Contains(text, tide) {
		s.publish(s.person, tide, coast, "")
	} else {
		s.publish(s.person, logger, allLoggers, "")
	}
}
