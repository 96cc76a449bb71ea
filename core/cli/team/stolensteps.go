package team

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/order"
	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// revoke runs all steps. One that fails or waits does not stop the others, once the member list has lost the keys.
func (t *theftRun) revoke(ctx context.Context) error {
	if t.server != nil {
		// The removal may wait for machines. secureServer does this again, because until then the thief can add the keys back.
		if err := t.closeServerLogins(ctx); err != nil && ctx.Err() == nil {
			t.call.Notef("fleet: warning: %s", err)
		}
	}

	removal := t.removeFromTeam(ctx)
	if ctx.Err() != nil || t.isStillMember() {
		if removal != nil {
			return removal
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		return errors.New("the member list still has the keys")
	}

	err := worse(t.stopRunningOrders(ctx), t.retireImages(ctx))
	if t.server != nil {
		err = worse(t.secureServer(ctx), err)
		if err == nil && removal != nil { // a machine may have returned meanwhile
			removal = t.removeFromTeam(ctx)
		}
	}
	if err := worse(err, removal); err != nil {
		return err
	}

	if !t.record.IsFinished {
		t.record.FinishedAt = time.Now().UTC()
	}
	t.record.IsFinished = true
	t.hasRevoked = true
	if err := t.save(ctx); err != nil {
		return err
	}
	if t.server != nil && t.record.Old == nil {
		return t.server.Refusal() // a repeat cannot help, so the overview must not ask for one
	}
	return nil
}

// worse returns the first real failure, or else the first wait.
func worse(first, second error) error {
	if first == nil {
		return second
	}
	if isWaiting(first) && second != nil && !isWaiting(second) {
		return second
	}
	return first
}

// step runs a step with the team as it is now.
func (t *theftRun) step(ctx context.Context, run func(*factory.Call, *localstate.Plane) error) error {
	return teamautosave.RunStep(ctx, t.call, func(c *factory.Call) error {
		p, err := teamautosave.RequireTeamPlane(c)
		if err != nil {
			return err
		}
		return run(c, p)
	})
}

// removeFromTeam takes all keys out of the member list and the plane before it waits for any machine.
func (t *theftRun) removeFromTeam(ctx context.Context) error {
	theft := t.record.Theft
	v, err := t.currentTeam()
	if err != nil {
		return err
	}

	var done []*removal
	remove := func(request team.Removal) {
		r, failure := t.removeKeys(ctx, request)
		if r != nil {
			done = append(done, r)
		}
		err = worse(err, failure)
	}

	for _, request := range team.RemovalsOf(v, theft.Member, theft.Keys) {
		request.StolenAt = theft.Since.Truncate(time.Second) // as in Theft.SinceFlagValue
		request.KeepsTeamChanges = t.review.KeepsTeamChanges
		remove(request)
	}

	if !t.isStillMember() {
		for _, job := range theft.Jobs {
			for _, request := range team.RemovalsOf(v, job.Name, []string{job.Key}) {
				remove(request)
			}
		}
		saveErr := t.removeAddedKeys(ctx, remove)
		err = worse(err, saveErr)
	}

	if len(done) > 0 && ctx.Err() == nil {
		err = worse(err, t.deliver(ctx, done[0]))
	}
	for _, r := range done {
		t.followUps.Add(r.followUps...)
		err = worse(err, r.err())
	}
	return err
}

// removeKeys returns the removal, even if the keys were already gone. It returns a nil removal if it could not take them out of the list.
func (t *theftRun) removeKeys(ctx context.Context, request team.Removal) (done *removal, err error) {
	request.MayBeDone = true
	err = t.step(ctx, func(c *factory.Call, p *localstate.Plane) error {
		r := &removal{Removal: request, isBrief: t.isBrief()}
		if err := r.revoke(ctx, c, p, func(review *team.Review) error { return t.acceptReview(ctx, c, review) }); err != nil {
			return err
		}

		t.unlinkedMachines = append(t.unlinkedMachines, r.outcome.UnlinkedMachines...)
		if request.MemberName != t.record.Theft.Member { // retireImages handles the victim's
			t.followUps.Add(r.outcome.ImageFollowUps()...)
		}
		done = r
		return nil
	})

	if done != nil && fault.CodeOf(err) == factory.CodeUnstored { // deliver tries again
		return done, nil
	}
	return done, err
}

// acceptReview prints a review if it has news for the user, who has already agreed. It records the losses first, because only the
// run that removes the keys can see them.
func (t *theftRun) acceptReview(ctx context.Context, c *factory.Call, review *team.Review) error {
	if slices.ContainsFunc(review.Lines, func(line string) bool { return !t.shownLines[line] }) {
		review.Print(c)
	}

	t.record.Theft.Losses.Add(review.Losses)
	if err := t.save(ctx); err != nil { // a thief who can disturb the server must not stop the removal
		c.Notef("fleet: warning: cannot update the record of the theft: %s", err)
	}
	return ctx.Err()
}

// removeAddedKeys removes the added keys that no revert has removed. It does so once, because an honest member may be added again.
func (t *theftRun) removeAddedKeys(ctx context.Context, remove func(team.Removal)) (err error) {
	for i, added := range t.record.Theft.AddedKeys {
		if added.IsRemoved {
			continue
		}

		v, failure := t.currentTeam()
		if holder, _ := v.KeyHolder(added.Key); holder != nil {
			remove(team.RemovalsOf(v, holder.Name, []string{added.Key})[0])
		}
		t.record.Theft.AddedKeys[i].IsRemoved = !t.teamHasAny(added.Key)
		if err == nil {
			err = failure
		}
		if saveErr := t.save(ctx); err == nil {
			err = saveErr
		}
	}
	return err
}

// deliver sends the newest member list, which has all removals, to the machines. r keeps the result.
func (t *theftRun) deliver(ctx context.Context, r *removal) error {
	return t.step(ctx, func(c *factory.Call, p *localstate.Plane) error {
		e, err := installenv.New(t.build, c)
		if err != nil {
			return err
		}
		defer e.Close()

		r.Sync.SyncAuthorizedKeys = true
		r.Sync.AuthorizedKeysSet = true
		c.Notef("sending the member list, and waiting for the machines that are online; one that has just lost its network takes minutes to count as offline")
		r.deliver(ctx, e, c, p)
		if ctx.Err() != nil {
			return ctx.Err()
		}

		c.Notef("waiting up to %s for the machines to confirm that they refuse the keys", signerReportsTimeout)
		r.checkStaleAccess(ctx, c, p)
		t.staleAccess = r.staleAccessFollowUps()
		return nil
	})
}

func (t *theftRun) stopRunningOrders(ctx context.Context) error {
	return t.step(ctx, func(c *factory.Call, p *localstate.Plane) error {
		client, err := batchcmd.Open(c, reach.OverLinks(), "")
		if err != nil {
			return err
		}
		defer client.Close()

		v, theft := p.Team(), t.record.Theft
		keys, leavers := theft.LaptopKeys(), []string{theft.Member}
		for _, added := range theft.AddedKeys {
			if holder, _ := v.KeyHolder(added.Key); holder == nil { // an honest member may be back
				keys = append(keys, added.Key)
				leavers = append(leavers, added.Member)
			}
		}
		leavers = slices.DeleteFunc(leavers, func(name string) bool { return v.MemberList.Member(name) != nil })

		var work authoredWork
		err = work.findOrders(ctx, client, client.TeamRecords(client.Depot), keys, leavers)
		for _, o := range work.runningOrders {
			c.Notef("waiting for the order %s to stop", phrase.QualifiedOrderID(o))
			err = worse(err, order.Stop(ctx, c, reach.OverLinks(), o))
		}
		return err
	})
}

// retireImages retires each image once, because a colleague may build it again.
func (t *theftRun) retireImages(ctx context.Context) error {
	for theft := t.record.Theft; len(theft.Images) > 0; {
		err := t.step(ctx, func(c *factory.Call, p *localstate.Plane) error { return t.retireImage(ctx, c, p, theft.Images[0]) })
		if err != nil {
			return err
		}

		theft.Images = theft.Images[1:]
		if err := t.save(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *theftRun) retireImage(ctx context.Context, c *factory.Call, p *localstate.Plane, name string) error {
	_, err := team.RetireImages(ctx, factory.TeamDeps(c, p, ""), name)
	if err != nil && fault.CodeOf(err) != wire.CodeNotFound { // the removal discards an image from after the theft
		return err
	}

	_, client, err := c.Factory.ConnectPlane()
	if err == nil {
		_, err = team.RevokeJoinTokens(ctx, client, name)
	}
	if err != nil {
		return fmt.Errorf("cannot revoke the join tokens of the image %s: %w", name, err)
	}

	c.Notef("retired the image %s", name)
	return nil
}

func (t *theftRun) secureServer(ctx context.Context) error {
	if err := t.closeServerLogins(ctx); err != nil { // new keys would be the thief's too
		return err
	}
	if t.record.Old == nil || t.record.IsFinished {
		return nil
	}
	return t.server.ReplaceKeys(ctx, t.server.Replacement(t.record))
}

func (t *theftRun) closeServerLogins(ctx context.Context) (err error) {
	for _, theft := range t.openThefts() {
		if removeErr := t.removeLogins(ctx, theft); err == nil {
			err = removeErr
		}
	}
	return err
}

func (t *theftRun) removeLogins(ctx context.Context, theft *team.Theft) error {
	// Other members' added keys are only listed, because they can be the public keys of honest users of the server.
	removed, err := t.server.RemoveLogins(ctx, theft.LaptopKeys(), theft.Since)
	if err != nil {
		return fmt.Errorf("cannot remove the keys from the server: %w", err)
	}

	for _, file := range removed.Files {
		t.call.Notef("removed the keys from %s on the server", file)
	}
	if removed.WasUsed {
		t.followUps.Add(team.FollowUpf(team.AccessRemains, "A stolen key has logged in to the server since the theft. If it had sudo, rebuild the host").
			WithCommand("fleet help restore"))
	}

	if removed.UncheckedSources != nil {
		t.followUps.Add(team.FollowUpf(team.AccessRemains, "The server's sshd may accept the keys through the following. If it does, revoke them there, and run").
			WithCommand("fleet setup USER@HOST --new-keys").WithDetails(removed.UncheckedSources...))
	}

	if removed.UnchangedFiles != nil {
		return fmt.Errorf("cannot write these files on the server, so remove the keys yourself: %s", strings.Join(removed.UnchangedFiles, ", "))
	}
	return nil
}
