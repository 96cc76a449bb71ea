package fanout

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestMistypedSelectorIsNoticedWithoutPlane(t *testing.T) {
	labels := map[string]map[string]string{
		"a": {"env": "production", "site": "berlin"},
		"b": {"site": "Berlin"},
	}

	selected := []lookup.Machine{{ID: "a"}}
	for selector, want := range map[string]struct{ unknownKey, nearMiss bool }{
		"env=production": {},
		"env!=staging":   {},
		"evn!=staging":   {unknownKey: true},
		"env!=prod":      {nearMiss: true},
		"site!=BERLIN":   {nearMiss: true},
		"site!=Berlin":   {}, // another machine has this value
	} {
		unknownKey := !hasAllSelectorKeys(labels, selector)
		nearMiss := hasMistypedExclusion(excludedValues(wire.MachineFilter{LabelSelector: selector}, false), selected, labels)
		if unknownKey != want.unknownKey || nearMiss != want.nearMiss {
			t.Errorf("%s: got unknown key %t, near miss %t; want %+v", selector, unknownKey, nearMiss, want)
		}
	}
}
