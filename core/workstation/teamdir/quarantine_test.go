package teamdir

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/text/naming"
)

const lateMachine = "m_ccccccccccccccccccccccccca"

func (c *computer) planTheftOf(victim *computer, since time.Time) *DistrustPlan {
	c.t.Helper()
	roster := c.accepted.View.MemberList.Roster.Clone()
	removing(victim.person)(&roster)
	plan, err := c.accepted.PlanDistrustSince(roster, &c.arrivals, since, c.clock)
	must(c.t, err)
	return plan
}

func TestDistrustQuarantinesOnlyNewMachines(t *testing.T) { // R46, R49
	dana, ada, mo := newTeam(t)
	dana.edit(db, func(m *Machine) { m.Labels = map[string]string{"env": "prod"} })
	ada.pull(dana)
	since := dana.clock

	key := strings.Repeat("ab", 32) + "." + ada.own.PublicKey()
	ada.edit(lateMachine, func(m *Machine) {
		m.Name = "kiosk"
		m.AudienceKey = key
		m.Labels = map[string]string{"customer": "a"}
	})
	ada.edit(db, func(m *Machine) { m.AudienceKey = key })
	dana.pull(ada)

	plan := dana.planTheftOf(ada, since)
	if len(plan.QuarantinedMachines) != 1 || plan.QuarantinedMachines[0].Name != "kiosk" {
		t.Fatalf("the plan quarantines %+v, want only the kiosk", plan.QuarantinedMachines)
	}

	_, err := dana.writer().ApplyDistrust(plan)
	must(t, err)
	dana.read()
	mo.pull(dana)

	want := Machine{ID: lateMachine, AudienceKey: key, Labels: map[string]string{naming.UnconfirmedLabel: QuarantineLabelValue}}
	for _, c := range []*computer{dana, mo} {
		if got := c.accepted.Machines[lateMachine].Value; !reflect.DeepEqual(got, want) {
			t.Errorf("%s has %+v, want %+v", c.name, got, want)
		}
		if got := c.accepted.Machines[db].Value; got.AudienceKey == key || IsQuarantined(got.Labels) {
			t.Errorf("%s has %+v for a machine from before the theft", c.name, got)
		}
	}
}

func TestRenamedMachineKeepsItsKeyInQuarantine(t *testing.T) { // R49
	dana, ada, _ := newTeam(t)
	ada.pull(dana)
	since := dana.clock

	key := strings.Repeat("ab", 32) + "." + ada.own.PublicKey()
	ada.edit(lateMachine, func(m *Machine) { *m = Machine{ID: m.ID, Name: "late", AudienceKey: key} })
	dana.pull(ada)
	dana.edit(lateMachine, func(m *Machine) { m.Name = "kiosk" })

	plan := dana.planTheftOf(ada, since)
	if len(plan.QuarantinedMachines) != 1 || plan.QuarantinedMachines[0].Name != "kiosk" {
		t.Fatalf("the plan quarantines %+v, want the kiosk", plan.QuarantinedMachines)
	}

	_, err := dana.writer().ApplyDistrust(plan)
	must(t, err)
	dana.read()

	want := Machine{ID: lateMachine, AudienceKey: key, Labels: map[string]string{naming.UnconfirmedLabel: QuarantineLabelValue}}
	if got := dana.accepted.Machines[lateMachine].Value; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestQuarantineNoticesReplacedKeys(t *testing.T) { // R46
	for _, row := range []struct {
		name                    string
		edit                    func(m *Machine, key string)
		deletesSeenChange, want bool
	}{
		{name: "the machine joins", edit: func(m *Machine, key string) { m.AudienceKey = key }},
		{name: "another key", edit: func(m *Machine, key string) { m.JoinAudienceKey = key }, want: true},
		{name: "a key of another kind", edit: func(m *Machine, key string) { *m = Machine{ID: m.ID, AudienceKey: key} }, want: true},
		{name: "the thief deletes the first change", edit: func(m *Machine, key string) { m.JoinAudienceKey = key }, deletesSeenChange: true, want: true},
	} {
		t.Run(row.name, func(t *testing.T) {
			dana, ada, _ := newTeam(t)
			ada.pull(dana)
			since := dana.clock

			ada.edit(lateMachine, func(m *Machine) { m.JoinAudienceKey = strings.Repeat("ab", 32) + "." + ada.own.PublicKey() })
			first := ada.accepted.Chain.latestChangeByPart[partID{lateMachine, partAudienceKey}].fileName
			if row.deletesSeenChange {
				dana.pull(ada)
			}

			ada.edit(lateMachine, func(m *Machine) { row.edit(m, strings.Repeat("cd", 32)+"."+ada.own.PublicKey()) })
			dana.pull(ada)
			if row.deletesSeenChange {
				must(t, os.RemoveAll(filepath.Join(dana.dir, first)))
			}

			if got := dana.planTheftOf(ada, since).QuarantinedMachines; len(got) != 1 || got[0].HasReplacedKey != row.want {
				t.Errorf("got %+v, want one machine whose HasReplacedKey is %t", got, row.want)
			}
		})
	}
}
