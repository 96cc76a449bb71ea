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
	if teamlist.Digest(r.previous.View.Anchor).Valid() {
		return ErrNotConfirmed
	}
	if hasChain {
		r.reportProblem(ListsDir,
			errors.New("it contains an upgrade that this workstation cannot verify; ask an administrator for the pin, and run fleet team use with --team-pin"))
	}

	maps.Copy(r.next.Latest, r.previous.Latest)
	if err := r.verifyUnchainedLists(); err != nil {
		return err
	}

	r.readPeople()
	r.readSettings()
	r.readMachines()
	return nil
}

// entryRule tells readEntry how to validate one kind of entry: settings or a machine.
type entryRule[T document] struct {
	kind   string
	header func(*T) Header
	check  func(*T) error
}

// readEntry returns the entry in a file. If the file is missing, invalid or rolled back, it returns "kept", the entry
// accepted earlier (invariant 3). It returns nil if neither is valid.
func readEntry[T document](r *dirReader, name string, kept *Signed[T], rule entryRule[T]) *Signed[T] {
	if kept != nil && !r.maySign(kept.Signer) {
		kept = nil
	}

	b, err := readBlock(r.dir, name)
	if err == nil && kept != nil && kept.Digest == b.digest() {
		return kept
	}
	if errors.Is(err, fs.ErrNotExist) {
		r.next.Lost[name] = kept != nil
		return kept
	}

	var found Signed[T]
	if err == nil {
		found, err = verifyAndDecode[T](b, r.maySign)
	}

	header := rule.header(&found.Value)
	if err == nil {
		if err = checkHeader(header, rule.kind, r.next.View.List.Team); err == nil {
			err = rule.check(&found.Value)
		}
	}

	switch {
	case err != nil:
	case header.List > r.next.View.List.Number:
		r.reportProblem(name, fmt.Errorf("it was signed under member list %d, which is missing", header.List))
		return kept // not marked as lost: the file can be checked once that member list arrives
	case header.Before(r.next.Latest[name]):
		err = errors.New("it is older than the entry that this workstation has already accepted")
	default:
		r.next.Latest[name] = header
		return &found
	}

	r.reportProblem(name, err)
	r.next.Lost[name] = kept != nil
	return kept
}

func (r *dirReader) readSettings() {
	rule := entryRule[Settings]{KindSettings, func(s *Settings) Header { return s.Header }, checkSettings}
	r.next.Settings = readEntry(r, SettingsFile, r.previous.Settings, rule)
	if r.next.Settings != nil {
		r.next.View.Settings = &r.next.Settings.Value
	}
}

func machineFile(id string) string { return filepath.Join(MachinesDir, id) }

func (r *dirReader) readMachines() {
	ids, err := listFileNames(r.dir, MachinesDir)
	if err != nil {
		r.reportProblem(MachinesDir, err)
	}

	ids = slices.AppendSeq(ids, maps.Keys(r.previous.Machines))
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		var kept *Signed[Machine]
		if m, known := r.previous.Machines[id]; known {
			kept = &m
		}

		rule := entryRule[Machine]{
			kind:   KindMachine,
			header: func(m *Machine) Header { return m.Header },
			check:  func(m *Machine) error { return checkMachine(m, id) },
		}

		if m := readEntry(r, machineFile(id), kept, rule); m != nil {
			r.next.Machines[id] = *m
			r.next.LinkSigners[id] = m.Signer
			if was := r.previous.Machines[id].Value; reflect.DeepEqual(was.Link, m.Value.Link) && slices.Equal(was.Pins, m.Value.Pins) {
				r.next.LinkSigners[id] = cmp.Or(r.previous.LinkSigners[id], m.Signer)
			}
		}
	}
}
