package team

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/team"
)

// keyRestriction runs the steps that follow when fleet team add confines keys that could run anything (R49). The member list
// has already changed, so each step only warns if it fails. None writes to standard output.
type keyRestriction struct {
	*addOptions
	call                   *factory.Call
	plane                  *localstate.Plane
	restrictedFingerprints []string // fingerprints
	// depotIsDown skips the steps that read the depot, because the keys keep full access while those wait.
	depotIsDown bool
}

// recordReleaseVerdicts must run before the member list changes.
func (r *keyRestriction) recordReleaseVerdicts(ctx context.Context) {
	r.depotIsDown = isDepotDown(ctx, r.call.Factory)
	if r.depotIsDown {
		r.call.Notef("fleet: warning: without the depot, fleet cannot tell which orders and versions %s wrote; when it is back, check: fleet release ls", r.MemberName)
		return
	}
	releasecmd.RecordVersionVerdicts(ctx, r.call, r.sync.OrderOptions.SignKeyFile, r.restrictedFingerprints...)
}

// isDepotDown reports whether two requests have failed to reach the depot. One failure may be a brief stall.
func isDepotDown(ctx context.Context, f *factory.Factory) bool {
	location, _ := f.DepotLocation()
	if location == nil {
		return false
	}

	d, err := f.OpenDepot(*location)
	if err != nil {
		return false // the next step reports it
	}
	defer d.Close()

	probeFails := func() bool {
		probe, cancel := context.WithTimeout(ctx, depot.ReserveTimeout)
		defer cancel()

		_, err := d.Get(probe, depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput})
		return errors.Is(err, depot.ErrUnreachable) && ctx.Err() == nil
	}
	failedOnce := errors.Is(f.LastTeamSyncError(), depot.ErrUnreachable) || probeFails()
	return failedOnce && probeFails()
}

// cancelAndReportOrders cancels the waiting orders that may exceed the new limits. They carry the old member list, so a returning
// machine could still run them.
func (r keyRestriction) cancelAndReportOrders(ctx context.Context) {
	c := r.call
	work, err := r.cancelDisallowedOrders(ctx)
	work.printSummary(c.Call, r.MemberName)

	var held []string
	for _, v := range work.releaseVersions {
		held = append(held, v.Version.Name)
	}
	for _, name := range slices.Compact(held) {
		printKeepReleaseHint(c.Call, name, r.MemberName)
	}

	isStillWanted := func(o wire.OrderRecord) bool { return o.Release != nil && !slices.Contains(held, o.Release.Name) }
	if slices.ContainsFunc(work.waitingOrders, isStillWanted) {
		c.Notef("to replace the cancelled release orders, run: fleet release sync")
	}

	if err != nil {
		r.warnOfUncancelledOrders(err)
	}
}

func (r keyRestriction) warnOfUncancelledOrders(err error) {
	r.call.Notef("fleet: warning: cannot find or cancel all of %s's waiting orders: %s", r.MemberName, command.Paragraph{Text: fault.Of(err).Msg, Indent: "  "})
	r.call.Notef("  rerunning this command does not cancel them, so use fleet order cancel; to list them: fleet order ls --state waiting")
}

func (r keyRestriction) warnOfUnsentList() {
	r.call.Notef("fleet: warning: %s may keep full access until this succeeds: fleet team sync", r.MemberName)
	r.call.Notef("  that also resends any member list changes that %s had queued", r.MemberName)
}

// cancelDisallowedOrders returns the cancelled orders, the running ones and the held versions, even after an error.
func (r keyRestriction) cancelDisallowedOrders(ctx context.Context) (work authoredWork, err error) {
	client, err := batchcmd.Open(r.call, reach.OverLinks(), r.sync.OrderOptions.SignKeyFile)
	if err != nil {
		return work, err
	}
	defer client.Close()

	logins, loginsErr := r.memberPlaneUsers(ctx, client)
	var records *batch.TeamRecords
	if !r.depotIsDown {
		records = client.TeamRecords(client.Depot)
	}
	ordersErr := work.findOrders(ctx, client, records, r.restrictedFingerprints, logins)

	var unattributed []wire.OrderRecord
	if !hasOnlyLimitedKeys(r.plane.Team(), r.MemberName) { // the member's other key may have signed them
		unattributed = work.dropUnattributed(records.AuthorFingerprint)
	}

	var versionsErr error
	if !r.depotIsDown {
		versionsErr = work.findVersions(ctx, client, r.restrictedFingerprints)
	}

	isAllowed := func(o wire.OrderRecord) bool { return r.allowsOrder(o, records, work.releaseVersions) }
	work.waitingOrders = slices.DeleteFunc(work.waitingOrders, isAllowed)
	work.runningOrders = slices.DeleteFunc(work.runningOrders, isAllowed)
	work.releaseVersions = slices.DeleteFunc(work.releaseVersions, func(v history.KeyDependency) bool { return !v.Held })

	for _, o := range unattributed {
		isSame := func(other wire.OrderRecord) bool { return other.Machine == o.Machine && other.ID == o.ID }
		if !slices.ContainsFunc(work.waitingOrders, isSame) && !isAllowed(o) {
			r.call.Notef("fleet: warning: cannot tell which of %s's keys signed a waiting order; to cancel it: fleet order cancel %s",
				r.MemberName, command.Quote(phrase.QualifiedOrderID(o)))
		}
	}

	cancelErr := work.cancelWaiting(ctx, client)
	return work, errors.Join(loginsErr, ordersErr, versionsErr, cancelErr)
}

// dropUnattributed removes the orders that have no known author, and returns the waiting ones among them.
func (w *authoredWork) dropUnattributed(authorOf func(wire.OrderRecord) string) (waiting []wire.OrderRecord) {
	isUnattributed := func(o wire.OrderRecord) bool { return authorOf(o) == "" }
	for _, o := range w.waitingOrders {
		if isUnattributed(o) {
			waiting = append(waiting, o)
		}
	}

	w.waitingOrders = slices.DeleteFunc(w.waitingOrders, isUnattributed)
	w.runningOrders = slices.DeleteFunc(w.runningOrders, isUnattributed)
	return waiting
}

// memberPlaneUsers returns the member's users at the plane, to find orders that have no record.
func (r keyRestriction) memberPlaneUsers(ctx context.Context, client *batchcmd.Client) ([]string, error) {
	known, err := client.Client.Persons(ctx)
	return team.PlaneUserNames(r.plane.Team(), known.Persons, r.MemberName), err
}

// allowsOrder reports whether the new limits are known to allow an order.
func (r keyRestriction) allowsOrder(o wire.OrderRecord, records *batch.TeamRecords, versions []history.KeyDependency) bool {
	audienceKey, _ := r.plane.MachineKeys().AudienceKey(o.Machine) // without it, --on does not match
	isOfUsableVersion := o.Release != nil &&
		slices.ContainsFunc(versions, func(v history.KeyDependency) bool { return v.Version == *o.Release && !v.Held })

	return slices.ContainsFunc(r.plane.Team().MemberList.Keys(), func(key teamlist.Key) bool {
		if !slices.Contains(r.restrictedFingerprints, key.Fingerprint) || !key.IsValidOnMachine(audienceKey.Value) {
			return false
		}
		if records.KeyMayRunCommand(o, key.Signer) {
			return true
		}
		return isOfUsableVersion && key.MayPublish(o.Release.Name)
	})
}

// syncMemberList is fleet team sync, with its results on standard error. It does not wait for machines without SSH, which may
// not check in for minutes. Their order precedes any that the key submits later.
func (r keyRestriction) syncMemberList(ctx context.Context) {
	r.sync.OrderOptions.Detach = true
	notes := *r.call.Call
	notes.JSON = false
	notes.Stdout = notes.Stderr

	e, err := installenv.New(r.build, factory.CallOf(&notes))
	if err == nil {
		err = r.sync.RunOnAll(ctx, e, r.plane)
		e.Close()
	}
	if err == nil || isOnlyAwaitingMachines(err) {
		return
	}

	if _, isReported := errors.AsType[*command.SilentExit](err); !isReported {
		r.call.Notef("fleet: warning: %s", fault.Of(err).Msg)
	}
	r.warnOfUnsentList()
}

// awaitAndReportUnrestricted says what access is left. It first waits for reports from the machines that just received the
// member list, so that the next overview does not list them.
func (r keyRestriction) awaitAndReportUnrestricted(ctx context.Context) {
	isExpected := func(key team.UnappliedRestriction) bool {
		return slices.ContainsFunc(key.UnrestrictedMachines, r.sync.wasDelivered)
	}
	for end := time.Now().Add(signerReportsTimeout); ; {
		staleAccess, _ := findStaleAccess(ctx, r.call, r.plane) // the sync has reported an unreachable plane
		if !slices.ContainsFunc(staleAccess.UnappliedRestrictedKeys, isExpected) || time.Now().After(end) || !backoff.Sleep(ctx, reportPollDelay) {
			printUnenforcedLimits(r.call.Stderr, staleAccess.UnappliedRestrictedKeys)
			break
		}
	}

	r.call.Notef("The limits do not affect %s's open SSH connections, sudo rules, or lines in authorized_keys that fleet did not write.", r.MemberName)
}
