package team

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/team"
)

// authoredWork holds the release versions and the waiting or running orders that the removed keys wrote.
type authoredWork struct {
	releaseVersions              []history.KeyDependency
	waitingOrders, runningOrders []wire.OrderRecord
}

// cancelAuthoredOrders cancels the waiting orders with work that the removed keys have written, even if another key has signed the
// order. It sets r.work even after an error.
func (r *removal) cancelAuthoredOrders(ctx context.Context, c *factory.Call) error {
	client, err := batchcmd.Open(c, reach.OverLinks(), r.Sync.OrderOptions.SignKeyFile)
	if err != nil {
		return err
	}
	defer client.Close()

	work := &r.work
	ordersErr := work.findOrders(ctx, client, client.TeamRecords(client.Depot), r.removedKeys, r.lockedUsers)
	versionsErr := work.findVersions(ctx, client, r.removedKeys)
	cancelErr := work.cancelWaiting(ctx, client)
	if r.isBrief {
		r.printBriefWorkSummary(c.Call)
	} else {
		work.printSummary(c.Call, r.MemberName)
	}

	if len(work.releaseVersions)+len(work.waitingOrders) > 0 {
		err = r.noteOlderAgents(ctx, client)
	}

	return errors.Join(ordersErr, versionsErr, cancelErr, err)
}

// findOrders finds the unfinished orders whose command one of "keys" wrote, according to the team's records. An
// order without a record counts if one of "persons" submitted it.
func (w *authoredWork) findOrders(ctx context.Context, client *batchcmd.Client, records *batch.TeamRecords, keys, persons []string) error {
	for _, state := range []string{wire.OrderWaiting, wire.OrderClaimed, wire.OrderRunning} {
		orders, err := client.VerifyingClient.Orders(ctx, wire.OrderFilter{State: state})
		if err != nil {
			return err
		}

		records.FillSignerAndCommand(ctx, orders)
		for _, o := range orders {
			author := records.AuthorFingerprint(o)
			mayBeTheirs := author == "" && slices.Contains(persons, o.Submitter)
			isTheirs := slices.Contains(keys, author) || mayBeTheirs
			switch {
			case isTheirs && state == wire.OrderWaiting:
				w.waitingOrders = append(w.waitingOrders, o)
			case isTheirs:
				w.runningOrders = append(w.runningOrders, o)
			}
		}
	}

	if records.ReadFailed() {
		client.Call.Notef(
			"without the batch records, fleet cannot cancel a colleague's retry of this member's orders; only older agents would still run it")
	}

	return nil
}

func (w *authoredWork) findVersions(ctx context.Context, client *batchcmd.Client, keys []string) error {
	snapshot, err := release.OpenIfAny(ctx, client.Batches)
	if snapshot == nil {
		return err
	}
	w.releaseVersions = snapshot.VersionsDependingOn(keys...)
	for _, v := range w.releaseVersions {
		w.waitingOrders = append(w.waitingOrders, v.WaitingOrders...)
	}
	return nil
}

// cancelWaiting cancels the orders in w.waitingOrders, and moves any that have just started to w.runningOrders. It cancels them one
// by one, because cancelling a whole batch would leave it undecided whether a release version is good.
func (w *authoredWork) cancelWaiting(ctx context.Context, client *batchcmd.Client) error {
	orders := w.waitingOrders
	w.waitingOrders = nil
	seen := map[[2]string]bool{}
	for _, o := range orders {
		if seen[[2]string{o.Machine, o.ID}] {
			continue
		}

		seen[[2]string{o.Machine, o.ID}] = true
		switch _, err := client.VerifyingClient.CancelOrder(ctx, o.Machine, o.ID); {
		case fault.CodeOf(err) == wire.CodeConflict: // its machine has just taken it
			w.runningOrders = append(w.runningOrders, o)
		case err != nil:
			return err
		default:
			w.waitingOrders = append(w.waitingOrders, o)
		}
	}

	return nil
}

func (w authoredWork) printSummary(c *command.Call, name string) {
	var cancelled []string
	for _, o := range w.waitingOrders {
		cancelled = append(cancelled, phrase.QualifiedOrderID(o))
	}

	if len(cancelled) > 0 {
		c.Notef("cancelled the waiting orders created by %s: %s", name, phrase.JoinNamesTruncated(cancelled))
	}

	for _, o := range w.runningOrders {
		c.Notef("an order created by %s is already running; to stop it: fleet order cancel --running %s", name, command.Quote(phrase.QualifiedOrderID(o)))
	}

	for _, v := range w.releaseVersions {
		c.Notef("%s=%s is held, because %s's key has %s", v.Version.Name, v.Version.Version, name, v.ContributionText)
		if len(v.MachinesLosingCheck) > 0 {
			c.Notef("  its health check stops on: %s", foldNames(v.MachinesLosingCheck))
		}
		if len(v.MachinesKeepingCheck) > 0 {
			c.Notef("  its health check keeps running until the next version on these machines with older agents: %s", foldNames(v.MachinesKeepingCheck))
		}
	}
}

func (r *removal) noteOlderAgents(ctx context.Context, client *batchcmd.Client) error {
	older, err := team.MachinesLackingFeature(ctx, client.Client, wire.FeatureAuthors)
	if len(older) > 0 {
		names := slices.Sorted(maps.Values(older))
		r.followUps.Add(team.FollowUpf(team.AccessRemains, "these agents are too old to stop a removed author's work; run").
			WithCommand("fleet update --or-order " + command.Quote(nameset.FoldIntoRanges(names)...)))
	}
	return err
}

// offerToAdoptVersions re-signs the removed member's good release versions with the administrator as their author, if she passed
// --keep-releases or agrees at a prompt.
func (r *removeOptions) offerToAdoptVersions(ctx context.Context, c *factory.Call) (err error) {
	work := r.work
	var good []string
	for _, v := range work.releaseVersions {
		if v.Good {
			good = append(good, v.Version.Name+"="+v.Version.Version)
		}
	}

	keep := r.adoptGoodReleases
	isUndecided := !r.adoptGoodReleasesSet && !r.Distrust
	if len(good) > 0 && isUndecided && c.CanPrompt() {
		if keep, err = c.Confirm(ctx, "Keep "+strings.Join(good, ", ")+", with you as the author (yes/no)? "); err != nil {
			return err
		}
	}

	held := work.releaseVersions
	if keep {
		if held, err = r.adoptGoodVersions(ctx, c, r.removedKeys); err != nil {
			return err
		}
	}

	var releases []string
	for _, v := range work.releaseVersions {
		if slices.ContainsFunc(held, func(h history.KeyDependency) bool { return h.Version == v.Version }) {
			releases = append(releases, v.Version.Name)
		} else {
			c.Notef("kept %s=%s, with you as the author", v.Version.Name, v.Version.Version)
		}
	}

	if len(releases) > 0 {
		r.followUps.Add(r.heldReleasesFollowUp(slices.Compact(releases)))
	}
	return nil
}

// heldReleasesFollowUp says how to resume the releases that are held because the removed member wrote them.
func (r *removal) heldReleasesFollowUp(releases []string) team.FollowUp {
	names := strings.Join(releases, ", ")
	if r.Distrust {
		return team.FollowUpf(team.Broken,
			"Publish a new version of %s for all machines with fleet run. Use new secrets, because an attacker may know the old ones.", names)
	}

	task := team.FollowUpf(team.Broken, "Publish a new version of %s, or if you trust %s's work, run:", names, r.MemberName)
	for _, name := range releases {
		task = task.WithDetails("fleet release keep " + name)
	}
	return task
}

func printKeepReleaseHint(c *command.Call, release, author string) {
	c.Notef("publish a new version of %s, or if you trust %s's work, run: fleet release keep %[1]s", release, author)
}

// adoptGoodVersions re-signs the good versions that "keys" wrote, and returns the versions that still depend on those keys.
func (r *removal) adoptGoodVersions(ctx context.Context, c *factory.Call, keys []string) ([]history.KeyDependency, error) {
	client, err := batchcmd.Open(c, reach.OverLinks(), r.Sync.OrderOptions.SignKeyFile)
	if err != nil {
		return nil, err
	}
	defer client.Close()

	snapshot, err := release.OpenIfAny(ctx, client.Batches)
	if snapshot == nil {
		return nil, err
	}

	steps, err := snapshot.AdoptGoodVersions(ctx, keys...)
	releasecmd.PrintSyncResults(c.Call, steps, releasecmd.SyncPrintOptions{})
	if err != nil {
		return nil, err
	}

	var rest authoredWork
	err = rest.findVersions(ctx, client, keys)
	return rest.releaseVersions, err
}
