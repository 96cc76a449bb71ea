package teamplugins

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
	"fleet.example/fleet/plugins/sdk"
)

func probe(name, version string) plugin.Pin {
	return plugin.Pin{Description: sdk.Description{Schema: sdk.SchemaDescription, Kind: sdk.KindProbe, Name: name, Version: version,
		Protocols: []string{sdk.KindProbe.Protocol()}}}
}

func teamWith(pins ...teamdir.PluginPin) *teamdir.View {
	return &teamdir.View{Chain: &teamdir.ChainView{PluginPins: pins}}
}

func TestPinPermitsOnlyTheDowngradeItMakes(t *testing.T) { // R4
	for _, test := range []struct {
		name                string
		version, permitted  string // of the present pin
		next, wantPermitted string
		wantsConfirmation   bool
	}{
		{"first pin", "", "", "1.0.0", "", false},
		{"upgrade", "1.0.0", "", "2.0.0", "", false},
		{"downgrade", "2.0.0", "", "1.0.0", "2.0.0", true},
		{"second downgrade", "2.0.0", "3.0.0", "1.0.0", "2.0.0", true},
		{"same version after a downgrade", "1.0.0", "3.0.0", "1.0.0", "3.0.0", false},
		{"upgrade after a downgrade", "1.0.0", "3.0.0", "2.0.0", "", false},
	} {
		v := teamWith()
		if test.version != "" {
			v = teamWith(teamdir.PluginPin{Name: "probe-acme", Version: test.version, DowngradesFrom: test.permitted})
		}

		c := NewChange(v, probe("acme", test.next), plugin.Builds{})
		if c.Pin.DowngradesFrom != test.wantPermitted || c.IsDowngrade() != test.wantsConfirmation {
			t.Errorf("%s: the pin permits %q, and IsDowngrade is %v", test.name, c.Pin.DowngradesFrom, c.IsDowngrade())
		}
	}
}

func TestSignRefusesAfterColleaguesPin(t *testing.T) {
	c := NewChange(teamWith(), probe("acme", "1.0.0"), plugin.Builds{})
	now := &teamdir.AcceptedState{View: *teamWith(teamdir.PluginPin{Name: "probe-acme", Version: "2.0.0"})}
	if err := Sign(teamdir.Writer{Accepted: now}, []*Change{c}); fault.CodeOf(err) != wire.CodeConflict {
		t.Errorf("got %v, want a conflict", err)
	}
}

func TestTeamPinsNoMoreThanFitsOnMachine(t *testing.T) {
	pins := []teamdir.PluginPin{{Name: "transport-acme"}}
	for i := range wire.MaxPlugins {
		pins = append(pins, teamdir.PluginPin{Name: fmt.Sprint("probe-", i)})
	}

	for name, fits := range map[string]bool{"0": true, "new": false} {
		if err := CheckCount(teamWith(pins...), []*Change{{Pin: probe(name, "1")}}); (err == nil) != fits {
			t.Errorf("probe-%s: got %v", name, err)
		}
	}
}

func TestMalformedPinIsIgnored(t *testing.T) { // R40
	description, _ := json.Marshal(probe("acme", "1").Description)
	pins := Pins(teamWith(
		teamdir.PluginPin{Name: "probe-acme", Version: "1", Description: string(description)},
		teamdir.PluginPin{Name: "probe-acme", Version: "2", Description: string(description)},
		teamdir.PluginPin{Name: "probe-other", Version: "1", Description: string(description)},
		teamdir.PluginPin{Name: "probe-garbled", Version: "1", Description: "{"},
	))
	if fmt.Sprint(pins) != "[probe-acme 1]" {
		t.Errorf("got %v", pins)
	}
}

func TestPruningKeepsWhatRevertMayNeed(t *testing.T) {
	now := time.Now()
	limit := now.Add(-teamdir.ReplacedFileRetention)
	items := []depot.ShelfItem{
		{Name: "plugins/probe-acme/old.0", StoredAt: limit.Add(-time.Hour)},
		{Name: "plugins/probe-acme/pinned.0", StoredAt: limit.Add(-time.Hour)},
		{Name: "plugins/probe-acme/before-the-theft.0", StoredAt: limit.Add(-time.Minute)},
		{Name: "plugins/probe-acme/before-the-theft.1", StoredAt: limit.Add(-time.Second)},
		{Name: "plugins/probe-acme/recent.0", StoredAt: limit},
	}
	if got := prunableObjects(items, "plugins/probe-acme/pinned.", now); !slices.Equal(got, []string{items[0].Name}) {
		t.Errorf("got %q, want only the old build", got)
	}
}
