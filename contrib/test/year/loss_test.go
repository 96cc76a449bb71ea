//go:build integration

package year

import (
	"slices"
)

// holding is something that a hint could destroy.
type holding struct {
	kind, name string
	id         string // of a machine
}

func (w *world) teamNames(p *person) (names []string) {
	for _, each := range query[struct{ People []struct{ Name string } }](w, p, "fleet team status").People {
		names = append(names, each.Name)
	}
	return names
}

// holdings returns the machines, people, releases and secrets that the team has.
func (w *world) holdings(p *person) (all []holding) {
	for _, m := range w.records(p) {
		all = append(all, holding{"the machine", m.Name, m.ID})
	}

	for _, name := range w.teamNames(p) {
		all = append(all, holding{kind: "the person", name: name})
	}

	for _, r := range query[struct{ Releases []struct{ Name string } }](w, p, "fleet release ls").Releases {
		all = append(all, holding{kind: "the release", name: r.Name})
	}

	dir := w.newDir("got")
	w.execute(p, "fleet release get logger --entries '"+dir+"'", 0) // if it fails, the team has no secrets at hand
	for _, m := range w.machines {
		if exists(dir, "each/"+m.name) {
			all = append(all, holding{kind: "the secret of", name: m.name})
		}
	}

	return all
}

// noteWarning takes the words of a command whose hint says that it destroys something. It adds the IDs of the machines,
// because their names can change.
func (s *sitting) noteWarning(words []string) {
	s.warned = append(s.warned, words...)
	for _, m := range s.records(s.person) {
		if slices.Contains(words, m.Name) {
			s.warned = append(s.warned, m.ID)
		}
	}
}

// verifyNoLoss allows the loss of what a command has named, if its hint has said that it destroys something.
func (s *sitting) verifyNoLoss() {
	if s.before == nil {
		return
	}
	after := s.holdings(s.person)
	named := s.warned[s.firstWarned:]
	for _, had := range s.before {
		kept := slices.ContainsFunc(after, func(h holding) bool { return h == had || h.id != "" && h.id == had.id })
		if !kept && !slices.Contains(named, had.name) && !slices.Contains(named, had.id) {
			s.failf("the hints have lost %s %s, and none has said so", had.kind, had.name)
		}
	}
}
