package advice

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Caller says what the person or job that asks may do. Its unexported methods return the Step.Who for a kind of command.
type Caller struct {
	Name     string // at the plane
	Role     string // at the plane; empty for a token
	InTeam   bool   // the computer uses a team
	IsMember bool   // the caller has a key of the team without limits
	IsAdmin  bool
	// Members and Admins have the names of the people whom the caller can ask.
	Members, Admins []string
	Limited, Former []string // the people and jobs that have only limited keys, and those that have left
}

// NewCaller joins the plane's answer with the team's list, which can be nil.
func NewCaller(me wire.Whoami, v *teamdir.View) Caller {
	c := Caller{Name: me.Name, Role: me.Role, InTeam: v != nil}
	if v == nil {
		return c
	}
	if person, key := v.Holder(me.Key); key != nil && !key.Limited {
		c.IsMember = true
		c.IsAdmin = person.Admin && key.AddedWith == ""
	}
	for _, key := range v.List.Former {
		if v.List.Member(key.Name) == nil {
			c.Former = append(c.Former, key.Name)
		}
	}
	for _, person := range v.People {
		if !slices.ContainsFunc(person.Keys, func(key teamdir.Key) bool { return !key.Limited }) {
			c.Limited = append(c.Limited, person.Name)
			continue
		}
		c.Members = append(c.Members, person.Name)
		if person.Admin {
			c.Admins = append(c.Admins, person.Name)
		}
	}
	return c
}

// People who act somewhere else.
const (
	atMachine = "someone with access to the machine"
	atDepot   = "root on the depot's host"
)

func (c Caller) admin() string {
	if c.IsAdmin {
		return ""
	}
	return "an administrator (" + someNames(c.Admins, len(c.Admins)) + ")"
}

// member is for a command that needs a person without limits.
func (c Caller) member() string {
	switch {
	case c.InTeam && !c.IsMember:
		return "a team member (" + someNames(c.Members, len(c.Members)) + ")"
	case c.Role == "" || c.Role == wire.RoleLimited:
		return "an operator of the plane"
	}
	return ""
}

// manager is for a command that changes a machine with this owner, who can be unknown.
func (c Caller) manager(owner string) string {
	if c.Role == wire.RoleMember && c.Name != owner {
		return cmp.Or(owner, "the machine's owner") + " or an operator of the plane"
	}
	return c.member()
}

func (c Caller) owner() string {
	if c.Role == wire.RoleOwner {
		return ""
	}
	return "an owner of the plane"
}

// assign adapts the steps of an error to the caller. "who" is the Step.Who of the steps that name nobody themselves.
func (c Caller) assign(steps []remedy.Step, who string) (assigned []remedy.Step) {
	for _, s := range steps {
		if s.NeedsAdmin {
			s.NeedsAdmin = false
			s.Who = c.admin()
		} else {
			s.Who = cmp.Or(s.Who, who)
		}
		if s.HasPlaceholder { // scripts rely on a command that works as printed
			s.Text = remedy.Fix(s.Text).WithLine(s.Command).Sentence()
			s.Command = ""
		}
		assigned = append(assigned, s)
	}
	return assigned
}
