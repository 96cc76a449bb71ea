package team

import (
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/teamdir"
)

func (g LoginGrant) apply(ctx context.Context, out Printer, client *planeclient.Client) error {
	for _, fingerprint := range g.KeysToDrop {
		if _, err := client.RemovePersonKey(ctx, g.PlaneUser, fingerprint); err != nil {
			return err
		}
	}

	did, err := client.SetAccess(ctx, g.PlaneUser, g.Request)
	if err != nil {
		return err
	}

	printSection(out, "the plane revoked these keys and tokens of "+g.PlaneUser+":", slices.Concat(g.KeysToDrop, did.RemovedKeys, did.RevokedTokens))
	if g.Unlock {
		_, err = client.UnlockPerson(ctx, g.PlaneUser)
	}

	return err
}

func loadAndPlanGrant(deps Deps, name string, persons []wire.Person, demote bool) (LoginGrant, error) {
	machines, err := deps.Dirs.AcceptedTeamMachines(deps.Plane.Team())
	if err != nil {
		return LoginGrant{}, err
	}
	return PlanLoginGrant(deps.Plane.Team(), machines, name, persons, demote)
}

// GrantPlaneAccess lets a member's keys log in to the plane. Normally it registers the keys directly and returns an empty
// secret. If the team is not upgraded, a full member gets a plane invitation to redeem instead.
//
// A member with only limited keys never gets a plane invitation, because it cannot carry the keys' limits. Such keys are
// registered directly in any team.
func GrantPlaneAccess(ctx context.Context, deps Deps, client *planeclient.Client, name string) (planeInvitation secret.Text, err error) {
	persons, err := client.Persons(ctx)
	if err != nil {
		return secret.Text{}, err
	}

	g, err := loadAndPlanGrant(deps, name, persons.Persons, false)
	if err != nil {
		return secret.Text{}, err
	}

	switch {
	case deps.Plane.Team().Mode().IsUpgraded(), g.Request.Role == wire.RoleLimited:
		return secret.Text{}, g.apply(ctx, deps, client)
	case g.Unlock:
		return secret.Text{}, errUserLocked(g.PlaneUser)
	}

	invited, err := client.Invite(ctx, wire.PersonRequest{Name: g.PlaneUser, Role: g.Request.Role})
	return secret.FromString(invited.InvitationSecret), err
}

// HasPlaneUser reports whether a user of the plane, locked or not, owns one of a member's keys.
func HasPlaneUser(v *teamdir.View, persons []wire.Person, member string) bool {
	return slices.ContainsFunc(persons, func(p wire.Person) bool { return slices.Contains(membersOfPlaneUser(v, p), member) })
}

// UpdatePlaneAccess updates a member's role and keys at the plane to match the member list. It does nothing if the member
// has no login. Set "demote" if the command removed the member's administrator role or limited a full key.
func UpdatePlaneAccess(ctx context.Context, deps Deps, client *planeclient.Client, name string, demote bool) error {
	persons, err := client.Persons(ctx)
	logsIn := func(p wire.Person) bool {
		return !p.Locked && slices.Contains(membersOfPlaneUser(deps.Plane.Team(), p), name)
	}
	if err != nil || !slices.ContainsFunc(persons.Persons, logsIn) {
		return err
	}

	g, err := loadAndPlanGrant(deps, name, persons.Persons, demote)
	if g.BecomesLimited && !demote { // someone may have given this limited key a wider login on purpose
		deps.Notef("fleet: warning: %s's key is limited, but its login on the plane is not; to limit that too, add --invite %s", name, UnusedInviteFileName(name))
		return nil
	}
	if err != nil || g.Unlock {
		return err
	}

	return g.apply(ctx, deps, client)
}
