package server

import (
	"testing"

	"fleet.example/fleet/core/mux"
)

func TestMuxGivesWayToNewerVersion(t *testing.T) {
	running := mux.Build{Version: "1.2.0", ProgramModTime: 7}
	for client, want := range map[mux.Build]bool{
		running:                                false,
		{Version: "1.10.0", ProgramModTime: 3}: true,
		{Version: "1.2.0-4-gabc1234", ProgramModTime: 7}: true,
		{Version: "1.1.0", ProgramModTime: 9}:            false,
		{Version: "1.2.0", ProgramModTime: 9}:            true,
		{Version: "1.2.0", ProgramModTime: 3}:            false,
		{ProgramModTime: 9}:                              true,
		{}:                                               false,
	} {
		if got := supersedes(client, running); got != want {
			t.Errorf("%+v: got %t, want %t", client, got, want)
		}
	}
}
