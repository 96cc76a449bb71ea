package advice

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

func TestCallerIsToldWhomToAsk(t *testing.T) {
	team := Caller{WorkstationHasTeam: true, FullMemberNames: []string{"dana", "mo"}, AdminNames: []string{"dana"}}
	as := func(name, role string, isMember bool) Caller {
		c := team
		c.Name = name
		c.PlaneRole = role
		c.IsFullMember = isMember
		return c
	}

	for name, c := range map[string]struct {
		caller Caller
		owner  string // of the machine
		want   string
	}{
		"an operator acts herself":          {as("mo", wire.RoleOperator, true), "dana", ""},
		"a member changes her own machine":  {as("mo", wire.RoleMember, true), "mo", ""},
		"a member asks the machine's owner": {as("mo", wire.RoleMember, true), "dana", "dana or an operator of the plane"},
		"the owner is unknown":              {as("mo", wire.RoleMember, true), "", "the machine's owner or an operator of the plane"},
		"a limited key asks the team":       {as("ira", wire.RoleOperator, false), "dana", "a team member (dana, mo)"},
		"a token without a team":            {Caller{Name: "ci"}, "dana", "an operator of the plane"},
	} {
		if got := c.caller.machineManagerToAsk(c.owner); got != c.want {
			t.Errorf("%s: the step is for %q, want %q", name, got, c.want)
		}
	}
}

func TestStepsFitTheMachine(t *testing.T) {
	id := "m_" + strings.Repeat("a", 26)
	for name, c := range map[string]struct {
		concern string
		machine wire.Machine
		host    string
		want    []string
	}{
		"silent, with an SSH link": {wire.ConcernSilent, wire.Machine{Presence: wire.Absent}, "dana@db",
			[]string{"fleet start db", "fleet label db fleet.silence=30d", "fleet delete " + id}},
		"silent, without SSH": {wire.ConcernSilent, wire.Machine{Presence: wire.Absent}, "",
			[]string{"fleet label db fleet.silence=30d", "fleet delete " + id}},
		"silent and replaced": {wire.ConcernSilent, wire.Machine{Presence: wire.Absent, Labels: map[string]string{naming.ReplacedByLabel: "db"}}, "dana@db",
			[]string{"fleet delete " + id}},
		"blocked, but absent": {wire.ConcernBlocked, wire.Machine{Presence: wire.Absent}, "dana@db",
			[]string{"fleet delete " + id}},
		"mutual TLS port closed": {wire.ConcernMTLS, wire.Machine{Presence: wire.Absent}, "",
			[]string{"fleet rotate db --kind bearer", "fleet delete " + id}},
	} {
		c.machine.ID = id
		facts := Facts{ProblemMachines: map[string]wire.Machine{id: c.machine, "db": c.machine}, SSHHostByID: map[string]string{id: c.host}}
		var got []string
		for _, step := range facts.stepsForOneMachine(wire.Concern{Kind: c.concern, Count: 1, FirstMachines: []wire.MachineSortKey{{ID: id, Name: "db"}}}) {
			if step.Command != "" {
				got = append(got, step.Command)
			}
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s: the commands differ (-want +got):\n%s", name, diff)
		}
	}
}

func TestNamesFromThePlaneCannotChangeACommand(t *testing.T) {
	for name, want := range map[string]string{"db-1": "db-1", "--all": "(malformed)", "db; reboot": "(malformed)", "*": "(malformed)"} {
		if got := argOrMalformed(name); got != want {
			t.Errorf("argOrMalformed(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestOrdinaryDayNeedsNoAttention(t *testing.T) {
	facts := Facts{HasDepot: true, Overview: wire.Overview{Concerns: []wire.Concern{}}}
	if items := facts.Items(); items == nil || len(items) > 0 {
		t.Errorf("got the items %+v, want an empty list", items)
	}
}

func TestOutdatedAdmissionIsDeletedOnlyOnceReplaced(t *testing.T) {
	for want, labels := range map[string]map[string]string{
		"fleet admit db --replace": nil,
		"fleet delete m_a":         {naming.ReplacedByLabel: "web"},
	} {
		facts := Facts{ProblemMachines: map[string]wire.Machine{"db": {ID: "m_a", Labels: labels}}}
		facts.OutdatedImages.Admissions = []string{"db"}
		if got := facts.joinProblemItems()[0].Steps[0].Command; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
