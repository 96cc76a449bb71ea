package releasestate

import (
	"maps"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestReplacementInheritsOnlyFrozenVersions(t *testing.T) { // R53
	labels := map[string]string{FreezeLabel: "till.vpn", FrozenAtPrefix + "vpn": "v1", FrozenAtPrefix + "base": "v1"}
	InheritFrozenVersions(labels, []wire.MachineRelease{
		{Name: "till", Version: "1.2.3.4+b", Number: 1},
		{Name: "base", Version: "v2", Number: 1},
	})
	want := map[string]string{FreezeLabel: "till.vpn", FrozenAtPrefix + "vpn": "v1", FrozenAtPrefix + "till": "1_2_3_4_b"}
	if !maps.Equal(labels, want) {
		t.Errorf("got %v", labels)
	}
}
