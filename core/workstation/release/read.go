package release

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/standing"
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
	objects, err := s.list(ctx)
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
		if err := readVersions(ctx, client, s, r); err != nil {
			return nil, err
		}
		r.gaps = r.findGaps(seen, report)
		releases = append(releases, r)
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

// readVersions reads, opens and judges the versions of a release.
func readVersions(ctx context.Context, client *batch.Client, s *shelf, r *Release) error {
	versions, err := readDocuments[versionDoc](ctx, s, r.objectsOf(kindVersion, 0))
	if err != nil {
		return err
	}
	verdicts, err := readDocuments[verdictDoc](ctx, s, r.objectsOf(kindVerdict, 0))
	if err != nil {
		return err
	}
	indexes, err := readDocuments[indexDoc](ctx, s, r.objectsOf(kindIndex, 0))
	if err != nil {
		return err
	}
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
	for _, v := range slices.Backward(r.revisions) { // a promotion needs the body of its version
		v.base = r.revision(v.Promotes)
		if opened, err := unseal[body](s, v.Body); err != nil {
			v.unreadable = err
		} else {
			r.setBody(v, opened)
		}
	}
	return judgeVersions(ctx, client, r)
}

// judgeVersions sets the state of each revision. It asks the plane about the last two good versions of each ring, and believes
// the verdicts on earlier versions.
func judgeVersions(ctx context.Context, client *batch.Client, r *Release) error {
	goodInRing := map[string]int{}
	for _, v := range r.revisions {
		found := evidence{claimed: verifyClaim(ctx, client, v)}
		v.judgement = r.judge(v, found)
		isOld := v.Rings && goodInRing[r.ringKey(v)] >= 2 && v.state != Undecided && v.state != Unproven
		if v.hasBatch() && !isOld {
			if err := readEvidence(ctx, client, r, v, &found); err != nil {
				return err
			}
			v.judgement = r.judge(v, found)
		}
		if v.state == Good {
			goodInRing[r.ringKey(v)]++
		}
	}
	r.judgePromotions()
	return nil
}

// verifyClaim returns the results in a job's verdict that machines of the team have signed for this version.
func verifyClaim(ctx context.Context, client *batch.Client, v *Revision) (verified results) {
	if v.claim == nil {
		return nil
	}
	doc := v.claim.doc
	proving := v.provingOrders(doc.Round)
	for _, result := range doc.Results[:min(len(doc.Results), maxResults)] {
		if slices.Contains(proving, result.Order) && isSignedByTeam(ctx, client, result) {
			verified.add(result)
		}
	}
	return verified
}

var errEnough = errors.New("enough rows are read")

// spareProofs is how many successes a verdict keeps beyond those that it needs, because machines can be deleted.
const spareProofs = 3

// readEvidence asks the plane about a version's batch. It reads the orders only if the state is still open, and stops when
// it has enough results.
func readEvidence(ctx context.Context, client *batch.Client, r *Release, v *Revision, found *evidence) error {
	live, err := client.Client.Batch(ctx, v.Submitter, v.batchID())
	if err != nil && fault.Of(err).Exit == fault.NotFound {
		return nil
	}
	if err != nil {
		return err
	}
	found.batch = &live
	if state := r.judge(v, *found).state; state != Unproven && state != Undecided || live.Counts.Succeeded+live.Counts.Failed == 0 {
		return nil
	}
	proving := v.provingOrders(live.Round)
	err = client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		found.failure = found.failure || o.Failed() && !standing.HasExpired(&o)
		if !slices.Contains(proving, o.ID) {
			return nil
		}
		found.orders++
		found.success = found.success || o.Succeeded()
		hasProofs := found.signed.successes() >= v.proofsNeeded()+spareProofs
		if hasProofs && live.State != wire.BatchFailed {
			return errEnough
		}
		isNews := o.Succeeded() && o.Settled() && !hasProofs || o.Failed() && found.signed.failures() < max(v.maxFailed(), 1)
		if !isNews || o.Exit == nil {
			return nil
		}
		if result := (signedResult{o.Machine, o.ID, *o.Exit, o.Proof}); isSignedByTeam(ctx, client, result) {
			found.signed.add(result)
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// isSignedByTeam reports whether a machine of the team has signed a result. Without a recorded key, a result proves nothing.
func isSignedByTeam(ctx context.Context, client *batch.Client, result signedResult) bool {
	p := client.Plane
	if !wire.IsMachineID(result.Machine) {
		return false
	}
	if entry, _ := p.Entries().Get(result.Machine); entry.ID == "" {
		return false
	}
	key, err := p.Machines().Key(result.Machine)
	if err == nil && key == "" && client.OpenAdmitted(ctx, result.Machine) == nil { // it has joined after it got the order
		key, err = p.Machines().Key(result.Machine)
	}
	return err == nil && key != "" && order.Result{Machine: result.Machine, Order: result.Order, Exit: result.Exit}.SignedBy(key, result.Proof)
}
