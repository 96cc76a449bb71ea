package plugin

import (
	"slices"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

func TestOnlyMacAdministratorsCountAsRoot(t *testing.T) { // R40
	const staff = 20
	if !isMacAdminGroup("darwin", macAdmin) || !isMacAdminGroup("darwin", macWheel) {
		t.Error("a directory of Homebrew is refused")
	}
	if isMacAdminGroup("darwin", staff) || isMacAdminGroup("linux", macAdmin) || isMacAdminGroup("linux", macWheel) {
		t.Error("another group counts as root")
	}
}

func TestServiceManagersKeepsReasonOfRefusal(t *testing.T) {
	found := []Candidate{
		{Kind: sdk.KindService, Name: "launchd", State: StateRefused, StateReason: "other accounts can write to /opt/lib"},
		{Kind: sdk.KindTransport, Name: "proxyjump", State: StateRefused, StateReason: "other accounts can write to /opt/lib"},
	}
	got := ListServiceManagers(found, "darwin", "arm64")
	if len(got.UsableNames) != 0 || !slices.Equal(got.RefusedWithReasons, []string{"launchd: other accounts can write to /opt/lib"}) {
		t.Errorf("got %+v", got)
	}
}
