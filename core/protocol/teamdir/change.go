package teamdir

import (
	"path/filepath"

	"fleet.example/fleet/core/system/durable"
)

// ListChange is a new list that is not written yet.
type ListChange struct {
	// Orphans are the machines' entries whose signer does not count under the new list.
	Orphans []Machine

	writer Writer // it writes under the new list
	before *Accepted
}

// Prepare checks the next list, and finds the entries that it would make invalid. It sets the list's header.
func (w Writer) Prepare(list List) (*ListChange, error) {
	was := w.Accepted
	list.Header = was.View.List.Header
	list.Number++
	list.Previous = was.View.ListDigest
	if err := checkList(&list); err != nil {
		return nil, err
	}
	next := &Accepted{View: View{Dir: was.View.Dir, List: list}, Latest: was.Latest}
	r := &reader{dir: was.View.Dir, previous: was, next: next}
	r.readPeople()
	change := &ListChange{writer: Writer{Accepted: next, Key: w.Key}, before: was}
	for _, m := range was.All() {
		if !r.counts(was.Machines[m.ID].Signer) {
			change.Orphans = append(change.Orphans, m)
		}
	}
	return change, nil
}

// Keeps reports whether a key may still sign entries under the new list.
func (c *ListChange) Keeps(fingerprint string) bool {
	return (&reader{next: c.writer.Accepted}).counts(fingerprint)
}

// Distrusted returns an orphan without the link and the pins, unless a member who stays has chosen them. The address for
// orders stays, because the machine could not get the new list without it.
func (c *ListChange) Distrusted(m Machine) Machine {
	if !c.Keeps(c.before.LinkSigners[m.ID]) {
		m.Link = nil
		m.Pins = nil
	}
	return m
}

// Write writes the list, and signs the orphans again. Unless "adopt" is true, they are Distrusted. The
// settings are always signed again, because no computer works without them.
//
// The list comes last. Until it exists, no computer accepts the new entries, so an interrupted change can be repeated.
func (c *ListChange) Write(adopt bool) error {
	w := c.writer
	for _, m := range c.Orphans {
		if !adopt {
			m = c.Distrusted(m)
		}
		if err := w.Machine(m); err != nil {
			return err
		}
	}
	if s := c.before.Settings; s != nil && !c.Keeps(s.Signer) {
		if err := w.Settings(s.Value); err != nil {
			return err
		}
	}
	list := w.Accepted.View.List
	if err := write(w, listFile(list.Number), list); err != nil {
		return err
	}
	for _, m := range c.before.View.List.Members {
		if list.Member(m.Name) == nil {
			if err := removePerson(w.Accepted.View.Dir, m.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

func removePerson(dir, name string) error {
	if err := checkSubdirectory(filepath.Join(dir, PeopleDir)); err != nil {
		return err
	}
	return durable.Remove(filepath.Join(dir, personFile(name)))
}
