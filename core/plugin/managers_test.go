package plugin

import (
	"slices"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

func TestOnlyMacAdministratorsCountAsRoot(t *testing.T) { // R40
	const staff = 20
	if !isAdminGroup("darwin", macAdmin) || !isAdminGroup("darwin", macWheel) {
		t.Error("a directory of Homebrew is refused")
	}
	if isAdminGroup("darwin", staff) || isAdminGroup("linux", macAdmin) || isAdminGroup("linux", macWheel) {
		t.Error("another group counts as root")
	}
}

func TestServiceManagersKeepsReasonOfRefusal(t *testing.T) {
	found := []Found{
		{Kind: sdk.KindService, Name: "launchd", State: StateRefused, Why: "other accounts can write to /opt/lib"},
		{Kind: sdk.KindTransport, Name: "proxyjump", State: StateRefused, Why: "other accounts can write to /opt/lib"},
	}
	got := ServiceManagers(found, "darwin", "arm64")
	if len(got.Names) != 0 || !slices.Equal(got.Refused, []string{"launchd: other accounts can write to /opt/lib"}) {
		t.Errorf("got %+v", got)
	}
}
