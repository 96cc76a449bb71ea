package teamdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
)

// unchainedWriter writes a team without a chain, as old releases did, so that tests can exercise the reader and the upgrade.
type unchainedWriter struct{ Writer }

// nextUnchainedHeader returns the header for the next version of the entry in a file.
func (w unchainedWriter) nextUnchainedHeader(kind, file string) Header {
	list := &w.Accepted.View.MemberList
	header := Header{Kind: kind, TeamID: list.TeamID, ListNumber: list.SequenceNumber, SequenceNumber: 1}
	if latest := w.Accepted.LatestHeaderByFile[file]; latest.ListNumber == list.SequenceNumber {
		header.SequenceNumber += latest.SequenceNumber
	}
	return header
}

func (w unchainedWriter) writeSettings(s Settings) error {
	s.Header = w.nextUnchainedHeader(KindSettings, SettingsFile)
	if err := checkSettings(&s); err != nil {
		return err
	}
	return signAndWrite(w.Writer, SettingsFile, s)
}

func (w unchainedWriter) writeMachine(m Machine) error {
	m.Header = w.nextUnchainedHeader(KindMachine, machineFileName(m.ID))
	if err := checkMachine(&m, m.ID); err != nil {
		return err
	}
	return signAndWrite(w.Writer, machineFileName(m.ID), m)
}

// WriteKeyAddition appends a key to a user's file.
func (w unchainedWriter) WriteKeyAddition(person, kind, key string) error {
	addition := KeyAddition{Header: w.nextUnchainedHeader(kind, personFileName(person)), Person: person, Key: key}
	for _, a := range w.Accepted.KeyAdditions {
		if a.Value.Person == person {
			addition.SequenceNumber = max(addition.SequenceNumber, a.Value.SequenceNumber+1)
		}
	}

	if err := checkAddition(&addition, addition.TeamID, person); err != nil {
		return err
	}

	dir := w.Accepted.View.Dir
	blocks, err := readSignedBlocks(dir, personFileName(person))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read %s: %w", filepath.Join(dir, personFileName(person)), err)
	}

	var content []byte
	for _, b := range blocks {
		content = fmt.Appendf(content, "%s%s\n", b.text, b.signature)
	}

	signed, err := encodeAndSign(addition, w.SigningKey)
	if err != nil {
		return err
	}

	return writeLimited(dir, personFileName(person), append(content, signed...), maxFileBytes)
}

func (w unchainedWriter) writeUnchainedEntries(withSettings bool, settings Settings, machines []Machine) error {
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

// ReplaceList writes the next member list. The old format has no adoption, so it re-signs each
// entry whose signer the new list removes or limits.
func (w unchainedWriter) ReplaceList(roster teamlist.Roster, trust bool) (replaced ListReplaceResult, err error) {
	if err := w.checkRosterKeepsSigner(&roster); err != nil {
		return replaced, err
	}

	was := w.Accepted
	list := List{Header: was.View.MemberList.Header, PreviousDigest: was.View.ListDigest, Roster: roster}
	list.SequenceNumber++
	w.Accepted = &AcceptedState{View: View{Dir: was.View.Dir, MemberList: list}, LatestHeaderByFile: was.LatestHeaderByFile}
	next := &dirReader{dir: was.View.Dir, previousState: was, nextState: w.Accepted}
	next.readPeople()

	var orphans []Machine
	for _, m := range was.AllMachines() {
		switch {
		case next.isCurrentFullKey(was.Machines[m.ID].SignerFingerprint):
			continue
		case !trust && m.Link != nil && !next.isCurrentFullKey(was.LinkSignersByMachine[m.ID]):
			replaced.UnlinkedMachines = append(replaced.UnlinkedMachines, m)
			m.Link = nil
			m.HostKeyPins = nil
		case !m.Deleted:
			replaced.AdoptedMachines = append(replaced.AdoptedMachines, m)
		}
		orphans = append(orphans, m)
	}

	replaced.SettingsSignerRevoked = was.Settings != nil && !next.isCurrentFullKey(was.Settings.SignerFingerprint)
	if err := w.writeUnchainedEntries(replaced.SettingsSignerRevoked, was.settings(), orphans); err != nil {
		return replaced, err
	}

	if err := signAndWrite(w.Writer, unchainedListPath(list.SequenceNumber), list); err != nil {
		return replaced, err
	}

	for _, m := range was.View.MemberList.Members {
		if list.Member(m.Name) == nil {
			if err := removePersonFile(was.View.Dir, m.Name); err != nil {
				return replaced, err
			}
		}
	}

	return replaced, nil
}

func removePersonFile(dir, name string) error {
	if err := ensureSubdirectory(filepath.Join(dir, PeopleDir)); err != nil {
		return err
	}
	return durable.Remove(filepath.Join(dir, personFileName(name)))
}

func signAndWrite[T document](w Writer, name string, value T) error {
	content, err := encodeAndSign(value, w.SigningKey)
	if err != nil {
		return err
	}
	return writeLimited(w.Accepted.View.Dir, name, content, maxFileBytes)
}

func writeLimited(dir, name string, content []byte, limit int) error {
	if len(content) > limit {
		return fmt.Errorf("cannot write %s: it would be larger than %d bytes", filepath.Join(dir, name), limit)
	}
	return writeFile(dir, name, content)
}
