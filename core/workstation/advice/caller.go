package advice

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Caller describes the permissions of the user or job that asks for advice. Its methods whose names end in
// ToAsk return the Step.WhoToAsk for a command that needs the role in their name: "" if the caller can run it, and
// otherwise whom to ask.
type Caller struct {
	Name               string // at the plane
	PlaneRole          string // at the plane; empty for a token
	WorkstationHasTeam bool   // the workstation uses a team
	IsFullMember       bool   // the caller has a key of the team without limits
	IsAdmin            bool
	// FullMemberNames and AdminNames have the names of the users whom the caller can ask.
	FullMemberNames, AdminNames []string
	LimitedUsers, FormerUsers   []string // the users and jobs that have only limited keys, and those that have left
}

// NewCaller combines the caller's identity at the plane with the team's member list. v is nil if there is no team.
func NewCaller(me wire.Whoami, v *teamdir.View) Caller {
	c := Caller{Name: me.Name, PlaneRole: me.Role, WorkstationHasTeam: v != nil}
	if v == nil {
		return c
	}

	if person, key := v.KeyHolder(me.KeyFingerprint); key != nil && !key.Limited {
		c.IsFullMember = true
		c.IsAdmin = person.Admin && key.AddedWithFingerprint == ""
	}

	for _, key := range v.MemberList.FormerKeys {
		if v.MemberList.Member(key.MemberName) == nil {
			c.FormerUsers = append(c.FormerUsers, key.MemberName)
		}
	}

	for _, person := range v.People {
		if !slices.ContainsFunc(person.Keys, func(key teamdir.Key) bool { return !key.Limited }) {
			c.LimitedUsers = append(c.LimitedUsers, person.Name)
			continue
		}
		c.FullMemberNames = append(c.FullMemberNames, person.Name)
		if person.Admin {
			c.AdminNames = append(c.AdminNames, person.Name)
		}
	}

	return c
}

// Values of Step.WhoToAsk for steps that cannot be done from a workstation.
const (
	whoAtMachine = "someone with access to the machine"
	whoAtDepot   = "root on the depot's host"
)

func (c Caller) adminToAsk() string {
	if c.IsAdmin {
		return ""
	}
	return "an administrator (" + summarizeNames(c.AdminNames, len(c.AdminNames)) + ")"
}

// fullMemberToAsk returns the Step.WhoToAsk for a command that needs full access.
func (c Caller) fullMemberToAsk() string {
	switch {
	case c.WorkstationHasTeam && !c.IsFullMember:
		return "a team member (" + summarizeNames(c.FullMemberNames, len(c.FullMemberNames)) + ")"
	case c.PlaneRole == "" || c.PlaneRole == wire.RoleLimited:
		return "an operator of the plane"
	}
	return ""
}

// machineManagerToAsk returns the Step.WhoToAsk for a command that changes a machine. "owner" is the machine's owner, or ""
// if that is unknown.
func (c Caller) machineManagerToAsk(owner string) string {
	if c.PlaneRole == wire.RoleMember && c.Name != owner {
		return cmp.Or(owner, "the machine's owner") + " or an operator of the plane"
	}
	return c.fullMemberToAsk()
}

func (c Caller) planeOwnerToAsk() string {
	if c.PlaneRole == wire.RoleOwner {
		return ""
	}
	return "an owner of the plane"
}

// assignPerformers adapts an error's hints to the caller, by setting who must run each one. "who" is the default for steps that
// do not say.
func (c Caller) assignPerformers(steps []remedy.Step, who string) (assigned []remedy.Step) {
	for _, s := range steps {
		if s.NeedsAdmin {
			s.NeedsAdmin = false
			s.WhoToAsk = c.adminToAsk()
		} else {
			s.WhoToAsk = cmp.Or(s.WhoToAsk, who)
		}
		if s.CommandHasPlaceholder { // scripts expect Command to work as printed, so move this one into the text
			s.Text = remedy.Fix(s.Text).WithCommandLine(s.Command).Sentence()
			s.Command = ""
		}
		assigned = append(assigned, s)
	}

	return assigned
}
