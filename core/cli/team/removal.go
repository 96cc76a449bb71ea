package team

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// removal takes keys away everywhere, for fleet team rm, stolen and replace-key. Its steps are revoke, deliver and checkStaleAccess.
// They print their progress, and store what is left to do.
type removal struct {
	team.Removal
	Sync    syncOptions
	isBrief bool // see rmbrief.go

	outcome       team.RemovalOutcome
	followUps     team.FollowUps // what the steps have come across at the plane
	entriesBefore []localstate.TeamEntry
	removedKeys   []string
	work          authoredWork
	staleAccess   team.StaleAccess

	// revokePlaneAccess sets these. lockedUsers names the users that it locked. hasAmbiguousUser is true if it left a user
	// unlocked who might be the removed member.
	lockedUsers      []string
	hasAmbiguousUser bool

	planeErr, syncErr, staleAccessErr error
}

// revoke removes the keys from the member list and the plane, and cancels their waiting orders. It waits for no machine. It fails
// only if the member list is unchanged; the method err reports the rest.
func (r *removal) revoke(ctx context.Context, c *factory.Call, p *localstate.Plane, agree func(*team.Review) error) (err error) {
	deps := factory.TeamDeps(c, p, r.Sync.OrderOptions.SignKeyFile)
	deps.IsBrief = r.isBrief
	r.entriesBefore, _ = p.TeamEntries().All() // ignore errors, which must not block a removal; fleet later reports labels that differ

	// Apply reports the error of NextList.
	if _, leaving, _ := r.NextList(p.Team(), time.Now()); len(leaving) > 0 && !r.Distrust {
		releasecmd.RecordVersionVerdicts(ctx, c, r.Sync.OrderOptions.SignKeyFile, leaving...)
	}
	if err := ctx.Err(); err != nil { // RecordVersionVerdicts only warns, even of an interrupt
		return err
	}

	if r.outcome, err = r.Apply(ctx, deps, agree); err != nil {
		return err
	}

	r.planeErr = r.revokePlaneAccess(ctx, c, p)
	if r.planeErr == nil && !r.StolenAt.IsZero() {
		r.planeErr = r.undoThiefAtPlane(ctx, c, p)
	}
	if r.planeErr == nil && !r.StolenAt.IsZero() {
		r.quarantineAtPlane(ctx, c, p)
	}
	r.reSignWorkstation(ctx, c, deps)

	r.removedKeys = r.LastRemovedKeys(p.Team())
	workErr := r.cancelAuthoredOrders(ctx, c)
	if workErr != nil && r.planeErr == nil && ctx.Err() == nil { // no failure, because machines refuse that work once they have the new member list
		cause := strings.ReplaceAll(fault.Of(workErr).Msg, "\n", "; ")
		r.followUps.Add(team.FollowUpf(team.AccessRemains, "warning: cannot find or cancel all of %s's work; you can run this command again: %s", r.MemberName, cause))
	}
	return nil
}

// reSignWorkstation signs this workstation's entry again, if the user has distrusted one of their own keys. That key may
// have signed the entry, as it does in fleet team recover.
func (r *removal) reSignWorkstation(ctx context.Context, c *factory.Call, s team.Deps) {
	me, _ := s.Plane.Team().KeyHolder(s.Plane.Login().KeyFingerprint())
	if !r.Distrust || me == nil || me.Name != r.MemberName {
		return
	}
	if err := team.AddThisWorkstation(ctx, s); err != nil {
		c.Notef("fleet: warning: cannot keep this workstation in the team: %s; to try again, run: fleet team save", err)
	}
}

// deliver sends the member list to the depot and all machines, and waits for those that are online.
func (r *removal) deliver(ctx context.Context, e *installenv.Env, c *factory.Call, p *localstate.Plane) {
	r.Sync.OrderOptions.PrintOnlyFailures = r.isBrief
	r.syncErr = r.Sync.RunOnAll(ctx, e, p)
	if given := r.Sync.countDelivered(); r.isBrief && given > 0 {
		c.Notef("sent the new member list to %s", phrase.CountWithNoun(given, "machine", "machines"))
	}

	if !r.StolenAt.IsZero() {
		r.resetPlaneLabels(ctx, c, p, r.entriesBefore)
	}
}

// checkStaleAccess finds out where the removed keys still work.
func (r *removal) checkStaleAccess(ctx context.Context, c *factory.Call, p *localstate.Plane) {
	r.staleAccess, r.staleAccessErr = r.findStaleAccessAfterSync(ctx, c, p)
}

// err says why the removal is incomplete, or returns nil.
func (r *removal) err() error {
	syncErr := r.syncErr
	if isWaiting(syncErr) && errors.As(syncErr, new(*command.SilentExit)) && r.staleAccessErr == nil {
		syncErr = nil // staleAccess decides whether the offline machines matter
	}

	switch {
	case fault.CodeOf(r.planeErr) == wire.CodeForbidden:
		return fmt.Errorf("the removal is incomplete, and an owner of the plane must finish it: the plane may still accept %s: %w", r.MemberName, r.planeErr)
	case r.planeErr != nil:
		return fmt.Errorf("the removal is incomplete, so run this command again: the plane may still accept %s: %w", r.MemberName, r.planeErr)
	case syncErr != nil:
		return syncErr
	case r.staleAccess.AccessMayRemain(), r.hasAmbiguousUser:
		return &command.SilentExit{Status: fault.NotYet}
	}
	return r.staleAccessErr
}

// isWaiting reports whether an error has the exit code 8.
func isWaiting(err error) bool {
	if silent, is := errors.AsType[*command.SilentExit](err); is {
		return silent.Status == fault.NotYet
	}
	return err != nil && fault.Of(err).ExitStatus == fault.NotYet
}
