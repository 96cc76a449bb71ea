package release

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/operator"
)

// readReleases reads the plane first and the depot second (invariant 4). Without names, it reads all releases.
func readReleases(ctx context.Context, client *batch.Client, s *shelf, names []string) ([]*Release, error) {
	accepted, err := client.Plane.Lists().InForce()
	if err != nil {
		return nil, err
	}
	remembered, _, err := readNumbers(client)
	if err != nil {
		return nil, err
	}
	report, err := client.Results.Releases(ctx)
	if err != nil {
		return nil, err
	}
	machines, err := readMachines(client.Plane, report)
	if err != nil {
		return nil, err
	}
	objects, err := s.list(ctx, names...)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	seen := sightings(remembered, machines, report, now)
	objects = slices.DeleteFunc(objects, func(o object) bool { return isAhead(o.number, now) })
	if len(names) == 0 {
		names = namesIn(objects, seen)
	}
	keys := newRights(accepted.Keys, client.Plane.Team().List.Former, listedKeys(accepted), now)
	var releases []*Release
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		r := &Release{Name: name, machines: machines, rights: keys, rings: client.Plane.Team().Mode().IsUpgraded(), planeHasRings: report.Rings}
		r.addObjects(objects)
		releases = append(releases, r)
	}
	if err := s.fetch(ctx, releases); err != nil {
		return nil, err
	}
	for _, r := range releases {
		s.openVersions(r)
		r.gaps = r.findGaps(seen, report)
	}
	if err := judgeReleases(ctx, s, releases); err != nil {
		return nil, err
	}
	slices.SortStableFunc(releases, func(x, y *Release) int { return cmp.Compare(x.first(), y.first()) })
	return releases, nil
}

// addObjects keeps the objects of this release. It sets aside those whose signers never had the right to write them.
func (r *Release) addObjects(all []object) {
	for _, o := range all {
		switch {
		case o.release != r.Name:
		case o.kind == kindFiles || r.rights.admits(r.rights.signerOf(o), r.Name, o.kind):
			r.objects = append(r.objects, o)
		default:
			r.ignored = append(r.ignored, o)
		}
	}
}

func namesIn(objects []object, seen []sighting) []string {
	names := map[string]bool{}
	for _, o := range objects {
		names[o.release] = true
	}
	for _, s := range seen {
		names[s.mark.Name] = true
	}
	return slices.Collect(maps.Keys(names))
}

// readMachines returns the machines of the report that the team has signed.
func readMachines(p *operator.Plane, report wire.ReleaseReport) (machines []*machine, _ error) {
	for _, row := range report.Machines {
		entry, err := p.Entries().Get(row.ID)
		if err != nil {
			return nil, err
		}
		if entry.ID == "" {
			continue
		}
		address, err := p.Machines().Address(row.ID)
		if err != nil {
			return nil, err
		}
		machines = append(machines, &machine{entry, row, address.Value})
	}
	slices.SortFunc(machines, func(x, y *machine) int { return cmp.Or(nameset.Compare(x.Name, y.Name), cmp.Compare(x.ID, y.ID)) })
	return slices.CompactFunc(machines, func(x, y *machine) bool { return x.ID == y.ID }), nil
}

// openVersions gives a release the documents that fetch has read, and decrypts their bodies.
func (s *shelf) openVersions(r *Release) {
	versions := cachedDocuments(s, r.objectsOf(kindVersion, 0), s.versions)
	verdicts := cachedDocuments(s, r.objectsOf(kindVerdict, 0), s.verdicts)
	indexes := cachedDocuments(s, r.objectsOf(kindIndex, 0), s.indexes)
	for _, index := range indexes {
		r.indexes = append(r.indexes, index.doc)
	}
	for _, doc := range versions {
		r.addRevision(doc)
	}
	r.dropFalseRemovals()
	for _, doc := range verdicts {
		r.addVerdict(doc)
	}
	s.openBodies(r)
}

// openBodies decrypts the revisions. A job can open none, so it tries only the latest ones, to find those that are damaged.
func (s *shelf) openBodies(r *Release) {
	var noKey error
	if len(r.revisions) > keptRevisions && s.hasNoKeys() {
		noKey = s.noKeyError()
	}
	for i, v := range slices.Backward(r.revisions) { // a promotion needs the body of its version
		v.base = r.revision(v.Promotes)
		if noKey != nil && i >= keptRevisions {
			v.unreadable = noKey
		} else if opened, err := unseal[body](s, v.Body); err != nil {
			v.unreadable = err
		} else {
			r.setBody(v, opened)
		}
	}
}
