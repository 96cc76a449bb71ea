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
	accepted, err := client.Plane.TeamLists()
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
	var releases []*Release
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		r := &Release{Name: name, machines: machines, rights: rights{accepted.Keys, client.Plane.Team().List.Former, now}}
		r.objects = slices.DeleteFunc(slices.Clone(objects), func(o object) bool { return o.release != name })
		if err := readVersions(ctx, client, s, r); err != nil {
			return nil, err
		}
		r.lost = r.findLost(seen, report)
		releases = append(releases, r)
	}
	slices.SortStableFunc(releases, func(x, y *Release) int { return cmp.Compare(x.first(), y.first()) })
	return releases, nil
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
		entry, err := p.TeamEntry(row.ID)
		if err != nil {
			return nil, err
		}
		if entry.ID != "" {
			machines = append(machines, &machine{entry, row})
		}
	}
	slices.SortFunc(machines, func(x, y *machine) int { return cmp.Or(nameset.Compare(x.Name, y.Name), cmp.Compare(x.ID, y.ID)) })
	return slices.CompactFunc(machines, func(x, y *machine) bool { return x.ID == y.ID }), nil
}

// readVersions reads, opens and judges the versions of a release. It opens nothing that a stranger has signed.
func readVersions(ctx context.Context, client *batch.Client, s *shelf, r *Release) error {
	versions, err := readDocuments[versionDoc](ctx, s, r.objectsOf(kindVersion, 0))
	if err != nil {
		return err
	}
	verdicts, err := readDocuments[verdictDoc](ctx, s, r.objectsOf(kindVerdict, 0))
	if err != nil {
		return err
	}
	for _, doc := range versions {
		r.addVersion(doc)
	}
	for _, doc := range verdicts {
		r.addVerdict(doc)
	}
	for _, v := range r.versions {
		if r.isFromStranger(v) {
			v.unreadable = strangerError(v)
		} else if opened, err := unseal[body](s, v.Body); err != nil {
			v.unreadable = err
		} else {
			r.setBody(v, opened)
		}
		if r.isFromStranger(v) && v != r.latest() {
			continue
		}
		found, err := readEvidence(ctx, client, r, v)
		if err != nil {
			return err
		}
		v.judgement = r.judge(v, found)
	}
	return nil
}

var errEnough = errors.New("enough rows are read")

// readEvidence asks the plane about a version's batch. It reads the orders only if they can decide, and only until they have.
func readEvidence(ctx context.Context, client *batch.Client, r *Release, v *Version) (found evidence, _ error) {
	if v.removes() {
		return found, nil
	}
	live, err := client.Client.Batch(ctx, v.Submitter, v.batchID())
	if err != nil && fault.Of(err).Exit == fault.NotFound {
		return found, nil
	}
	if err != nil {
		return found, err
	}
	found.batch = &live
	if r.judge(v, found).state != Unproven || live.Counts.Succeeded == 0 && !hasEndedWithFailures(&live) {
		return found, nil
	}
	proving := provingOrders(v, &live)
	provedBy := map[string]bool{}
	err = client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		found.failure = found.failure || o.Failed() && !standing.HasExpired(&o)
		if !slices.Contains(proving, o.ID) {
			return nil
		}
		found.orders++
		if o.Succeeded() && o.Settled() && isSignedByTeam(ctx, client, o) {
			provedBy[o.Machine] = true
		}
		found.proofs = len(provedBy)
		if found.proofs == v.proofsNeeded() {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return found, err
}

// isSignedByTeam reports whether a machine of the team has signed a result. Without a recorded key, a result proves nothing.
func isSignedByTeam(ctx context.Context, client *batch.Client, o wire.OrderRecord) bool {
	p := client.Plane
	if entry, _ := p.TeamEntry(o.Machine); entry.ID == "" {
		return false
	}
	key, err := p.MachineKey(o.Machine)
	if err == nil && key == "" && client.OpenAdmitted(ctx, o.Machine) == nil { // it has joined after it got the order
		key, err = p.MachineKey(o.Machine)
	}
	return err == nil && key != "" && order.Result{Machine: o.Machine, Order: o.ID, Exit: *o.Exit}.SignedBy(key, o.Proof)
}
