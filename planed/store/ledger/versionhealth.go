package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// VersionHealth lists the machines that have each version, by the result of its check. It is only an index. An older planed
// does not maintain it, so a reader verifies each machine against its row, and each changed report adds what is missing.

// healthPrefix begins the keys of the machines that have a version, and whose check fails or does not fail.
func healthPrefix(mark wire.ReleaseMark, fails bool) []byte {
	return fmt.Appendf(nil, "%s/%d/%t/", mark.Name, mark.Number, fails)
}

func healthKeys(machine string, releases []wire.MachineRelease) (keys [][]byte) {
	for _, has := range releases {
		keys = append(keys, append(healthPrefix(has.ReleaseMark, releasestate.FailsCheck(has)), machine...))
	}
	return keys
}

// indexHealth records a change of the versions that a machine reports.
func (t *tx) indexHealth(machine string, before, after []wire.MachineRelease) {
	keys := healthKeys(machine, after)
	if len(keys) > 1 {
		t.PrefetchKeys(VersionHealth, keys)
	}
	for _, key := range keys {
		if t.Get(VersionHealth, key) == nil {
			t.Put(VersionHealth, key, []byte(machine))
		}
	}
	for _, old := range healthKeys(machine, before) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			t.Delete(VersionHealth, old)
		}
	}
}

// failsEverywhere reports whether machines have a version, and its check fails on all of them.
func (b *book) failsEverywhere(mark wire.ReleaseMark) (bool, error) {
	if fails, known := b.unhealthy[mark]; known {
		return fails, nil
	}
	fails, err := hasWitness(b, mark, true)
	if fails {
		var works bool
		works, err = hasWitness(b, mark, false)
		fails = !works
	}
	b.unhealthy[mark] = fails
	return fails, err
}

// hasWitness reports whether a machine in service has a version with this result of its check.
func hasWitness(t Reader, mark wire.ReleaseMark, fails bool) (bool, error) {
	agrees := func(has wire.MachineRelease) bool {
		return has.ReleaseMark == mark && releasestate.FailsCheck(has) == fails
	}
	// The first machine nearly always decides, so do not list thousands.
	for limit := 1; ; limit *= 16 {
		var ids []string
		err := t.Scan(VersionHealth, Range{Prefix: healthPrefix(mark, fails)}, func(_, id []byte) error {
			ids = append(ids, string(id))
			if len(ids) == limit {
				return errEnough
			}
			return nil
		})
		if len(ids) == 0 || (err != nil && !errors.Is(err, errEnough)) {
			return false, err
		}
		rows, err := t.Machines(ids)
		for _, r := range rows {
			_, replaced := r.Labels[naming.ReplacedLabel]
			if r.Deleted == nil && !replaced && slices.ContainsFunc(r.Told.Releases, agrees) {
				return true, nil
			}
		}
		if err != nil || len(ids) < limit {
			return false, err
		}
	}
}
