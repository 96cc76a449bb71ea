package teamdir

import (
	"reflect"
	"strings"
	"testing"

	"fleet.example/fleet/core/text/naming"
)

func TestDistrustQuarantinesOnlyNewMachines(t *testing.T) { // R46, R49
	dana, ada, mo := newTeam(t)
	dana.edit(db, func(m *Machine) { m.Labels = map[string]string{"env": "prod"} })
	ada.pull(dana)
	since := dana.clock

	key := strings.Repeat("ab", 32) + "." + ada.own.PublicKey()
	const late = "m_ccccccccccccccccccccccccca"
	ada.edit(late, func(m *Machine) {
		m.Name = "kiosk"
		m.AudienceKey = key
		m.Labels = map[string]string{"customer": "a"}
	})
	ada.edit(db, func(m *Machine) { m.AudienceKey = key })
	dana.pull(ada)

	roster := dana.accepted.View.MemberList.Roster.Clone()
	removing(ada.person)(&roster)
	plan, err := dana.accepted.PlanDistrustSince(roster, &dana.arrivals, since, dana.clock)
	must(t, err)
	if len(plan.QuarantinedMachines) != 1 || plan.QuarantinedMachines[0].Name != "kiosk" {
		t.Fatalf("the plan quarantines %+v, want only the kiosk", plan.QuarantinedMachines)
	}

	_, err = dana.writer().ApplyDistrust(plan)
	must(t, err)
	dana.read()
	mo.pull(dana)

	want := Machine{ID: late, AudienceKey: key, Labels: map[string]string{naming.UnconfirmedLabel: QuarantineLabelValue}}
	for _, c := range []*computer{dana, mo} {
		if got := c.accepted.Machines[late].Value; !reflect.DeepEqual(got, want) {
			t.Errorf("%s has %+v, want %+v", c.name, got, want)
		}
		if got := c.accepted.Machines[db].Value; got.AudienceKey == key || IsQuarantined(got.Labels) {
			t.Errorf("%s has %+v for a machine from before the theft", c.name, got)
		}
	}
}
