package machine

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// releases makes the versions that a machine reported safe to store. It keeps valid ones up to the limit, one for each name.
func releases(reported []wire.MachineRelease) (kept []wire.MachineRelease) {
	for _, r := range reported {
		known := slices.ContainsFunc(kept, func(other wire.MachineRelease) bool { return other.Name == r.Name })
		if len(kept) < wire.MaxReleases && !known && r.Check() == nil && !r.Removes() {
			kept = append(kept, r)
		}
	}
	slices.SortFunc(kept, func(a, b wire.MachineRelease) int { return strings.Compare(a.Name, b.Name) })
	return kept
}

// RecordReleases is like RecordFacts for wire.OrderReport.Releases.
func (r *Row) RecordReleases(reported []wire.MachineRelease) bool {
	heard := releases(reported)
	if reported == nil || slices.Equal(heard, r.Told.Releases) {
		return false
	}
	r.Told.Releases, r.Told.Digest = heard, BodyDigest{}
	return true
}
