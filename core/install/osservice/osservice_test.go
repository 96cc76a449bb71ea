package osservice

import (
	"testing"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// The SDK cannot import package agentpath, so it repeats the name of this file.
func TestSDKNamesFileOfSharedHome(t *testing.T) {
	spec := sdk.Spec{Latch: "/data/stopped"}
	if got, want := spec.SharedHomeFile(), "/data/"+agentpath.SharedHomeMarkerFile; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
