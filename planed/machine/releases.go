package machine

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// sanitizeReleases makes the versions that a machine reported safe to store. It keeps valid ones up to the limit, one for
// each name.
func sanitizeReleases(reported []wire.MachineRelease) (kept []wire.MachineRelease) {
	for _, r := range reported {
		known := slices.ContainsFunc(kept, func(other wire.MachineRelease) bool { return other.Name == r.Name })
		if known || len(kept) >= wire.MaxReleases {
			continue
		}
		if r.Check() == nil && !r.IsRemoval() {
			kept = append(kept, r)
		}
	}
	slices.SortFunc(kept, func(a, b wire.MachineRelease) int { return strings.Compare(a.Name, b.Name) })
	return kept
}

// RecordReleases is like RecordFacts for wire.OrderReport.Releases.
func (r *Row) RecordReleases(reported []wire.MachineRelease) bool {
	received := sanitizeReleases(reported)
	if reported == nil || slices.Equal(received, r.Reported.Releases) {
		return false
	}
	r.Reported.Releases, r.Reported.BodyDigest = received, BodyDigest{}
	return true
}

// VersionOnDisk returns the number of the machine's version of a release, or else of the version that it had under a former
// ID. It returns 0 if there is neither.
func (r *Row) VersionOnDisk(release string) int64 {
	for _, v := range slices.Concat(r.Reported.Releases, r.Reported.FormerReleases) {
		if v.Name == release {
			return v.Number
		}
	}
	return 0
}
