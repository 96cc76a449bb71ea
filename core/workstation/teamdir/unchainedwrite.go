package teamdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
)

// nextUnchainedHeader returns the header for the next version of the entry in a file.
func (w Writer) nextUnchainedHeader(kind, file string) Header {
	list := &w.Accepted.View.List
	header := Header{Kind: kind, Team: list.Team, List: list.Number, Number: 1}
	if latest := w.Accepted.Latest[file]; latest.List == list.Number {
		header.Number += latest.Number
	}
	return header
}

func (w Writer) writeSettings(s Settings) error {
	s.Header = w.nextUnchainedHeader(KindSettings, SettingsFile)
	if err := checkSettings(&s); err != nil {
		return err
	}
	return signAndWrite(w, SettingsFile, s)
}

func (w Writer) writeMachine(m Machine) error {
	m.Header = w.nextUnchainedHeader(KindMachine, machineFile(m.ID))
	if err := checkMachine(&m, m.ID); err != nil {
		return err
	}
	return signAndWrite(w, machineFile(m.ID), m)
}

// restoreUnchained re-signs and writes the accepted entries that are missing from the directory, and returns their
// number.
func (w Writer) restoreUnchained() (restored int, err error) {
	a := w.Accepted
	if a.Lost[SettingsFile] {
		if err := w.writeSettings(a.Settings.Value); err != nil {
			return 0, err
		}
		restored++
	}

	for _, m := range a.AllMachines() {
		if !a.Lost[machineFile(m.ID)] {
			continue
		}
		if err := w.writeMachine(m); err != nil {
			return restored, err
		}
		restored++
	}

	return restored, nil
}

// addUnchained appends a key to a user's file.
func (w Writer) addUnchained(person, kind, key string) error {
	addition := Addition{Header: w.nextUnchainedHeader(kind, personFile(person)), Person: person, Key: key}
	for _, a := range w.Accepted.Additions {
		if a.Value.Person == person {
			addition.Number = max(addition.Number, a.Value.Number+1)
		}
	}

	if err := checkAddition(&addition, addition.Team, person); err != nil {
		return err
	}

	dir := w.Accepted.View.Dir
	blocks, err := readBlocks(dir, personFile(person))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read %s: %w", filepath.Join(dir, personFile(person)), err)
	}

	var content []byte
	for _, b := range blocks {
		content = fmt.Appendf(content, "%s%s\n", b.text, b.signature)
	}

	signed, err := sign(addition, w.Key)
	if err != nil {
		return err
	}

	return writeLimited(dir, personFile(person), append(content, signed...), maxFileBytes)
}

func (w Writer) changeUnchained(withSettings bool, settings Settings, machines []Machine) error {
	if withSettings {
		if err := w.writeSettings(settings); err != nil {
			return err
		}
	}
	for _, m := range machines {
		if err := w.writeMachine(m); err != nil {
			return err
		}
	}
	return nil
}

// replaceUnchainedList is ReplaceList for a team without a chain. The old format has no adoption, so it re-signs each
// entry whose signer the new list removes or limits.
func (w Writer) replaceUnchainedList(roster teamlist.Roster, trust bool) (replaced ReplaceResult, err error) {
	if err := w.checkRoster(&roster); err != nil {
		return replaced, err
	}

	was := w.Accepted
	list := List{Header: was.View.List.Header, Previous: was.View.ListDigest, Roster: roster}
	list.Number++
	w.Accepted = &Accepted{View: View{Dir: was.View.Dir, List: list}, Latest: was.Latest}
	next := &dirReader{dir: was.View.Dir, previous: was, next: w.Accepted}
	next.readPeople()

	var orphans []Machine
	for _, m := range was.AllMachines() {
		switch {
		case next.maySign(was.Machines[m.ID].Signer):
			continue
		case !trust && m.Link != nil && !next.maySign(was.LinkSigners[m.ID]):
			replaced.Dropped = append(replaced.Dropped, m)
			m.Link = nil
			m.Pins = nil
		case !m.Deleted:
			replaced.Adopted = append(replaced.Adopted, m)
		}
		orphans = append(orphans, m)
	}

	replaced.SettingsAffected = was.Settings != nil && !next.maySign(was.Settings.Signer)
	if err := w.changeUnchained(replaced.SettingsAffected, was.settings(), orphans); err != nil {
		return replaced, err
	}

	if err := signAndWrite(w, listFile(list.Number), list); err != nil {
		return replaced, err
	}

	for _, m := range was.View.List.Members {
		if list.Member(m.Name) == nil {
			if err := removePerson(was.View.Dir, m.Name); err != nil {
				return replaced, err
			}
		}
	}

	return replaced, nil
}

func removePerson(dir, name string) error {
	if err := ensureSubdirectory(filepath.Join(dir, PeopleDir)); err != nil {
		return err
	}
	return durable.Remove(filepath.Join(dir, personFile(name)))
}
