package kvstore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
)

// VersionHealth lists the machines that have each version, by the result of its check. It is only an index. An older planed
// does not maintain it, so a reader verifies each machine against its row, and each changed report adds what is missing.
// The table also has one abandonedFailingKey for each release with a version that machines gave up while it was failing.

// versionHealthPrefix begins the keys of the machines that have a version, and whose check fails or does not fail.
func versionHealthPrefix(mark wire.ReleaseMark, fails bool) []byte {
	return fmt.Appendf(nil, "%s/%d/%t/", mark.Name, mark.Number, fails)
}

func versionHealthKeys(machine string, releases []wire.MachineRelease) (keys [][]byte) {
	for _, has := range releases {
		keys = append(keys, append(versionHealthPrefix(has.ReleaseMark, releasestate.FailsHealthCheck(has)), machine...))
	}
	return keys
}

// updateVersionHealthIndex records a change of the versions that a machine reports.
func (t *tx) updateVersionHealthIndex(machine string, before, after []wire.MachineRelease) {
	t.trackAbandonedFailing(before, after)
	keys := versionHealthKeys(machine, after)
	if len(keys) > 1 {
		t.PrefetchKeys(VersionHealth, keys)
	}

	for _, key := range keys {
		if t.Get(VersionHealth, key) == nil {
			t.Put(VersionHealth, key, []byte(machine))
		}
	}

	for _, old := range versionHealthKeys(machine, before) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			t.Delete(VersionHealth, old)
		}
	}
}

// maxAbandonedFailing limits the versions that abandonedFailingVersions remembers for one release.
const maxAbandonedFailing = 32

// abandonedFailingKey cannot collide with a versionHealthPrefix, which has a number after the name.
func abandonedFailingKey(release string) []byte { return []byte(release + "/left") }

// abandonedFailingVersions returns the numbers of a release's versions with
// releasestate.VersionHealth.AbandonedWhileFailing, oldest first.
func abandonedFailingVersions(t Reader, release string) (numbers []int64) {
	for word := range strings.FieldsSeq(string(t.Get(VersionHealth, abandonedFailingKey(release)))) {
		number, _ := strconv.ParseInt(word, 10, 64) // no version has the number 0
		numbers = append(numbers, number)
	}
	return numbers
}

// setAbandonedFailing updates releasestate.VersionHealth.AbandonedWhileFailing. It ignores releases that the plane does not
// know, so that machines cannot fill the table.
func (t *tx) setAbandonedFailing(mark wire.ReleaseMark, left bool) {
	numbers := abandonedFailingVersions(t.Tx, mark.Name)
	switch i := slices.Index(numbers, mark.Number); {
	case !left && i >= 0:
		numbers = slices.Delete(numbers, i, i+1)
	case left && i < 0 && t.Get(Releases, []byte(mark.Name)) != nil:
		numbers = append(numbers[max(0, len(numbers)+1-maxAbandonedFailing):], mark.Number)
	default:
		return
	}

	if len(numbers) == 0 {
		t.Delete(VersionHealth, abandonedFailingKey(mark.Name))
		return
	}

	var words []string
	for _, number := range numbers {
		words = append(words, strconv.FormatInt(number, 10))
	}
	t.Put(VersionHealth, abandonedFailingKey(mark.Name), []byte(strings.Join(words, " ")))
}

// trackAbandonedFailing remembers the versions that a machine gives up while failing, and forgets those that pass.
func (t *tx) trackAbandonedFailing(before, after []wire.MachineRelease) {
	for _, old := range before {
		if !slices.ContainsFunc(after, func(has wire.MachineRelease) bool { return has.ReleaseMark == old.ReleaseMark }) {
			t.setAbandonedFailing(old.ReleaseMark, releasestate.FailsHealthCheck(old))
		}
	}
	for _, has := range after {
		if !releasestate.FailsHealthCheck(has) && !slices.Contains(before, has) {
			t.setAbandonedFailing(has.ReleaseMark, false)
		}
	}
}

// isHeldForHealth returns releasestate.VersionHealth.BlocksRollout for a version.
func (b *batchCache) isHeldForHealth(mark wire.ReleaseMark) (held bool, err error) {
	if held, known := b.heldForHealth[mark]; known {
		return held, nil
	}

	health := releasestate.VersionHealth{AbandonedWhileFailing: slices.Contains(abandonedFailingVersions(b, mark.Name), mark.Number)}
	if health.AnyFailing, err = anyMachineReportsHealth(b, mark, true); err != nil {
		return false, err
	}
	if health.BlocksRollout() { // otherwise a passing machine changes nothing
		health.AnyPassing, err = anyMachineReportsHealth(b, mark, false)
	}

	b.heldForHealth[mark] = health.BlocksRollout()
	return health.BlocksRollout(), err
}

func hasReplacedByLabel(r *machine.Row) bool {
	_, replaced := r.Labels[naming.ReplacedByLabel]
	return replaced
}

// anyMachineReportsHealth reports whether a machine in service has a version with this result of its check.
func anyMachineReportsHealth(t Reader, mark wire.ReleaseMark, fails bool) (bool, error) {
	agrees := func(has wire.MachineRelease) bool {
		return has.ReleaseMark == mark && releasestate.FailsHealthCheck(has) == fails
	}

	// The first machine nearly always decides, so do not list thousands.
	for limit := 1; ; limit *= 16 {
		var ids []string
		err := t.Scan(VersionHealth, Range{Prefix: versionHealthPrefix(mark, fails)}, func(_, id []byte) error {
			ids = append(ids, string(id))
			if len(ids) == limit {
				return errStopScan
			}
			return nil
		})
		scanFailed := err != nil && !errors.Is(err, errStopScan)
		if len(ids) == 0 || scanFailed {
			return false, err
		}

		rows, err := t.Machines(ids)
		for _, r := range rows {
			if r.Deleted == nil && !hasReplacedByLabel(r) && slices.ContainsFunc(r.Reported.Releases, agrees) {
				return true, nil
			}
		}
		if err != nil || len(ids) < limit {
			return false, err
		}
	}
}
