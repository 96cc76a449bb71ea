package storage

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Read reads the named releases, or all of them if "names" is empty. It asks the plane before it lists the depot.
// Publishers write in the opposite order, so a version that the plane knows but the depot does not list is really lost,
// and not just being published (invariant 4 of package release).
func (s *Shelf) Read(ctx context.Context, names []string) ([]*history.Release, error) {
	client := s.Client
	accepted, err := client.Plane.MemberLists().InForce()
	if err != nil {
		return nil, err
	}

	remembered, _, err := ReadSeenRevisions(client)
	if err != nil {
		return nil, err
	}

	report, err := client.VerifyingClient.ReleaseReport(ctx)
	if err != nil {
		return nil, err
	}

	machines, err := readMachines(client.Plane, report)
	if err != nil {
		return nil, err
	}

	absent, err := successorNamesOfAbsent(client, machines)
	if err != nil {
		return nil, err
	}

	objects, err := s.List(ctx, names...)
	if err != nil {
		return nil, err
	}

	now := time.Now()
	seen := history.VersionMentions(remembered, machines, report, now)
	objects = slices.DeleteFunc(objects, func(o history.Object) bool { return history.IsFutureNumber(o.RevisionNumber, now) })
	if len(names) == 0 {
		names = releaseNames(objects, seen)
	}

	keys := history.NewRights(accepted.Keys, client.Plane.Team().MemberList.FormerKeys, history.AllKeysEverListed(accepted), now)
	var releases []*history.Release
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		r := &history.Release{Name: name, TeamMachines: machines, Rights: keys}
		r.VersionsAbandonedUnhealthy = report.VersionsLeftFailing[name]
		r.SuccessorNameByID = absent
		r.PredecessorReleasesByID = client.PredecessorReleasesByID
		r.AddObjects(objects)
		s.dropObjectsExcerptSkips(r)
		releases = append(releases, r)
	}

	if err := s.loadDocuments(ctx, releases); err != nil {
		return nil, err
	}

	for _, r := range releases {
		s.addDocumentsAndDecrypt(r)
		r.Gaps = slices.DeleteFunc(r.FindGaps(seen, report), s.excerpts[r.Name].explainsGap)
	}

	if err := decideRevisionStates(ctx, s, releases); err != nil {
		return nil, err
	}

	for _, r := range releases {
		r.ResolveNameClashes()
	}

	slices.SortStableFunc(releases, func(x, y *history.Release) int { return cmp.Compare(x.FirstVersionNumber(), y.FirstVersionNumber()) })
	return releases, nil
}

func releaseNames(objects []history.Object, seen []history.VersionMention) []string {
	names := map[string]bool{}
	for _, o := range objects {
		names[o.Release] = true
	}
	for _, s := range seen {
		names[s.Mark.Name] = true
	}
	return slices.Collect(maps.Keys(names))
}

// readMachines combines the plane's report with the signed names and labels from the team directory. It skips machines
// that are not in the directory, or are quarantined.
func readMachines(p *localstate.Plane, report wire.ReleaseReport) (machines []*history.Machine, _ error) {
	for _, row := range report.Machines {
		entry, err := p.TeamEntries().Get(row.ID)
		if err != nil {
			return nil, err
		}
		if entry.ID == "" || teamdir.IsQuarantined(entry.Labels) {
			continue
		}

		audienceKey, err := p.MachineKeys().AudienceKey(row.ID)
		if err != nil {
			return nil, err
		}
		machines = append(machines, &history.Machine{ID: entry.ID, Name: entry.Name, Labels: entry.Labels, Report: row, AudienceKey: audienceKey.Value})
	}

	slices.SortFunc(machines, func(x, y *history.Machine) int {
		return cmp.Or(nameset.CompareNatural(x.Name, y.Name), cmp.Compare(x.ID, y.ID))
	})
	return slices.CompactFunc(machines, func(x, y *history.Machine) bool { return x.ID == y.ID }), nil
}

// successorNamesOfAbsent builds history.Release.SuccessorNameByID from the team's deleted machines, and those in the
// directory that the plane did not list.
func successorNamesOfAbsent(client *batch.Client, listed []*history.Machine) (map[string]string, error) {
	absent, deletedErr := client.Dirs.SuccessorNamesByDeletedID(client.Plane.Team())
	entries, err := client.Plane.TeamEntries().All()
	for _, e := range entries {
		if !teamdir.IsQuarantined(e.Labels) {
			absent[e.ID] = cmp.Or(e.Labels[naming.ReplacedByLabel], e.Name)
		}
	}
	for _, m := range listed {
		delete(absent, m.ID)
	}
	if deletedErr != nil {
		return absent, deletedErr
	}
	return absent, err
}

// addDocumentsAndDecrypt gives a release the documents that loadDocuments has read, and decrypts their bodies.
func (s *Shelf) addDocumentsAndDecrypt(r *history.Release) {
	versions := parseCachedDocuments(s, r.ObjectsOf(history.KindVersion, 0), s.versions)
	verdicts := parseCachedDocuments(s, r.ObjectsOf(history.KindVerdict, 0), s.verdicts)
	indexes := parseCachedDocuments(s, r.ObjectsOf(history.KindIndex, 0), s.indexes)
	for _, index := range indexes {
		r.Indexes = append(r.Indexes, index.Doc)
	}

	for _, doc := range versions {
		r.AddRevision(doc)
	}

	r.DropForgedRemovals()
	for _, doc := range verdicts {
		r.AddVerdict(doc)
	}
	s.decryptBodies(r)
}

// decryptBodies decrypts the bodies of the revisions. A job cannot decrypt any, so to save time it tries only the latest
// ones, which still tells it whether they are corrupt.
func (s *Shelf) decryptBodies(r *history.Release) {
	var noKey error
	if len(r.Revisions) > history.KeptRevisions && s.cannotDecrypt() {
		noKey = s.noTeamKeyError()
	}

	for i, v := range slices.Backward(r.Revisions) { // a promotion needs the body of its version
		v.PromotedVersion = r.Revision(v.PromotesNumber)
		if noKey != nil && i >= history.KeptRevisions {
			v.UnreadableErr = noKey
		} else if opened, err := unseal[history.Body](s, v.SealedBody); err != nil {
			v.UnreadableErr = err
		} else {
			r.SetAndValidateBody(v, opened)
		}
	}
}
