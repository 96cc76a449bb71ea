package teamdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
)

// readUnchained reads a directory in the old format, whose member lists form no chain. "hasChain" means that the
// directory also contains new-format lists, which this workstation could not verify.
func (r *dirReader) readUnchained(hasChain bool) error {
	if teamlist.Digest(r.previousState.View.TrustAnchor).Valid() {
		return ErrNotConfirmed
	}
	if hasChain {
		r.recordProblem(ListsDir,
			errors.New("it contains an upgrade that this workstation cannot verify; ask an administrator for the pin, and run fleet team use with --team-pin"))
	}

	maps.Copy(r.nextState.LatestHeaderByFile, r.previousState.LatestHeaderByFile)
	if err := r.verifyUnchainedLists(); err != nil {
		return err
	}

	r.readPeople()
	r.readSettings()
	r.readMachines()
	return nil
}

// entryRule tells readEntryOrKeep how to validate one kind of entry: settings or a machine.
type entryRule[T document] struct {
	kind   string
	header func(*T) Header
	check  func(*T) error
}

// readEntryOrKeep returns the entry in a file. If the file is missing, invalid or rolled back, it returns "kept", the entry
// accepted earlier (invariant 3). It returns nil if neither is valid.
func readEntryOrKeep[T document](r *dirReader, name string, kept *Signed[T], rule entryRule[T]) *Signed[T] {
	if kept != nil && !r.isCurrentFullKey(kept.SignerFingerprint) {
		kept = nil
	}

	b, err := readSignedBlock(r.dir, name)
	if err == nil && kept != nil && kept.Digest == b.digest() {
		return kept
	}
	if errors.Is(err, fs.ErrNotExist) {
		r.nextState.LostFiles[name] = kept != nil
		return kept
	}

	var found Signed[T]
	if err == nil {
		found, err = verifyAndDecode[T](b, r.isCurrentFullKey)
	}

	header := rule.header(&found.Value)
	if err == nil {
		if err = checkHeader(header, rule.kind, r.nextState.View.MemberList.TeamID); err == nil {
			err = rule.check(&found.Value)
		}
	}

	switch {
	case err != nil:
	case header.ListNumber > r.nextState.View.MemberList.SequenceNumber:
		r.recordProblem(name, fmt.Errorf("it was signed under member list %d, which is missing", header.ListNumber))
		return kept // not marked as lost: the file can be checked once that member list arrives
	case header.Before(r.nextState.LatestHeaderByFile[name]):
		err = errors.New("it is older than the entry that this workstation has already accepted")
	default:
		r.nextState.LatestHeaderByFile[name] = header
		return &found
	}

	r.recordProblem(name, err)
	r.nextState.LostFiles[name] = kept != nil
	return kept
}

func (r *dirReader) readSettings() {
	rule := entryRule[Settings]{KindSettings, func(s *Settings) Header { return s.Header }, checkSettings}
	r.nextState.Settings = readEntryOrKeep(r, SettingsFile, r.previousState.Settings, rule)
	if r.nextState.Settings != nil {
		r.nextState.View.Settings = &r.nextState.Settings.Value
	}
}

func machineFileName(id string) string { return filepath.Join(MachinesDir, id) }

func (r *dirReader) readMachines() {
	ids, err := listFileNames(r.dir, MachinesDir)
	if err != nil {
		r.recordProblem(MachinesDir, err)
	}

	ids = slices.AppendSeq(ids, maps.Keys(r.previousState.Machines))
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		var kept *Signed[Machine]
		if m, known := r.previousState.Machines[id]; known {
			kept = &m
		}

		rule := entryRule[Machine]{
			kind:   KindMachine,
			header: func(m *Machine) Header { return m.Header },
			check:  func(m *Machine) error { return checkMachine(m, id) },
		}

		if m := readEntryOrKeep(r, machineFileName(id), kept, rule); m != nil {
			r.nextState.Machines[id] = *m
			r.nextState.LinkSignersByMachine[id] = m.SignerFingerprint
			if was := r.previousState.Machines[id].Value; reflect.DeepEqual(was.Link, m.Value.Link) && slices.Equal(was.HostKeyPins, m.Value.HostKeyPins) {
				r.nextState.LinkSignersByMachine[id] = cmp.Or(r.previousState.LinkSignersByMachine[id], m.SignerFingerprint)
			}
		}
	}
}
