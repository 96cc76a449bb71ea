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
// The table also has one leftFailingKey for each release with a version that machines gave up while it was failing.

// healthPrefix begins the keys of the machines that have a version, and whose check fails or does not fail.
func healthPrefix(mark wire.ReleaseMark, fails bool) []byte {
	return fmt.Appendf(nil, "%s/%d/%t/", mark.Name, mark.Number, fails)
}

func healthKeys(machine string, releases []wire.MachineRelease) (keys [][]byte) {
	for _, has := range releases {
		keys = append(keys, append(healthPrefix(has.ReleaseMark, releasestate.FailsHealthCheck(has)), machine...))
	}
	return keys
}

// indexHealth records a change of the versions that a machine reports.
func (t *tx) indexHealth(machine string, before, after []wire.MachineRelease) {
	t.trackLeftFailing(before, after)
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

// maxLeftFailing limits the versions that leftFailing remembers for one release.
const maxLeftFailing = 32

// leftFailingKey cannot collide with a healthPrefix, which has a number after the name.
func leftFailingKey(release string) []byte { return []byte(release + "/left") }

// leftFailing returns the numbers of a release's versions with releasestate.VersionHealth.AbandonedWhileFailing, oldest first.
func leftFailing(t Reader, release string) (numbers []int64) {
	for word := range strings.FieldsSeq(string(t.Get(VersionHealth, leftFailingKey(release)))) {
		number, _ := strconv.ParseInt(word, 10, 64) // no version has the number 0
		numbers = append(numbers, number)
	}
	return numbers
}

// setLeftFailing updates releasestate.VersionHealth.AbandonedWhileFailing. It ignores releases that the plane does not know, so that
// machines cannot fill the table.
func (t *tx) setLeftFailing(mark wire.ReleaseMark, left bool) {
	numbers := leftFailing(t.Tx, mark.Name)
	switch i := slices.Index(numbers, mark.Number); {
	case !left && i >= 0:
		numbers = slices.Delete(numbers, i, i+1)
	case left && i < 0 && t.Get(Releases, []byte(mark.Name)) != nil:
		numbers = append(numbers[max(0, len(numbers)+1-maxLeftFailing):], mark.Number)
	default:
		return
	}

	if len(numbers) == 0 {
		t.Delete(VersionHealth, leftFailingKey(mark.Name))
		return
	}

	var words []string
	for _, number := range numbers {
		words = append(words, strconv.FormatInt(number, 10))
	}
	t.Put(VersionHealth, leftFailingKey(mark.Name), []byte(strings.Join(words, " ")))
}

// trackLeftFailing remembers the versions that a machine gives up while failing, and forgets those that pass.
func (t *tx) trackLeftFailing(before, after []wire.MachineRelease) {
	for _, old := range before {
		if !slices.ContainsFunc(after, func(has wire.MachineRelease) bool { return has.ReleaseMark == old.ReleaseMark }) {
			t.setLeftFailing(old.ReleaseMark, releasestate.FailsHealthCheck(old))
		}
	}
	for _, has := range after {
		if !releasestate.FailsHealthCheck(has) && !slices.Contains(before, has) {
			t.setLeftFailing(has.ReleaseMark, false)
		}
	}
}

// isHeldForHealth returns releasestate.VersionHealth.BlocksRollout for a version.
func (b *batchCache) isHeldForHealth(mark wire.ReleaseMark) (held bool, err error) {
	if held, known := b.unhealthy[mark]; known {
		return held, nil
	}

	health := releasestate.VersionHealth{AbandonedWhileFailing: slices.Contains(leftFailing(b, mark.Name), mark.Number)}
	if health.AnyFailing, err = anyMachineReports(b, mark, true); err != nil {
		return false, err
	}
	if health.BlocksRollout() { // otherwise a passing machine changes nothing
		health.AnyPassing, err = anyMachineReports(b, mark, false)
	}

	b.unhealthy[mark] = health.BlocksRollout()
	return health.BlocksRollout(), err
}

func isReplaced(r *machine.Row) bool {
	_, replaced := r.Labels[naming.ReplacedByLabel]
	return replaced
}

// anyMachineReports reports whether a machine in service has a version with this result of its check.
func anyMachineReports(t Reader, mark wire.ReleaseMark, fails bool) (bool, error) {
	agrees := func(has wire.MachineRelease) bool {
		return has.ReleaseMark == mark && releasestate.FailsHealthCheck(has) == fails
	}

	// The first machine nearly always decides, so do not list thousands.
	for limit := 1; ; limit *= 16 {
		var ids []string
		err := t.Scan(VersionHealth, Range{Prefix: healthPrefix(mark, fails)}, func(_, id []byte) error {
			ids = append(ids, string(id))
			if len(ids) == limit {
				return errStopScan
			}
			return nil
		})
		if len(ids) == 0 || (err != nil && !errors.Is(err, errStopScan)) {
			return false, err
		}

		rows, err := t.Machines(ids)
		for _, r := range rows {
			if r.Deleted == nil && !isReplaced(r) && slices.ContainsFunc(r.Reported.Releases, agrees) {
				return true, nil
			}
		}
		if err != nil || len(ids) < limit {
			return false, err
		}
	}
}
