package install

import (
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestRecoveryKeyAloneDoesNotChooseRoot(t *testing.T) { // R54
	const keyPin = "sha256:aa"
	plane := statetest.NewPlaneInTeam(t) // it has a public certificate
	for _, c := range []struct {
		name   string
		record planehost.SetupRecord
		want   string
	}{
		{"this workstation set the plane up", planehost.SetupRecord{PlaneURL: plane.URL(), CAPin: keyPin, FirstLoginDone: true}, keyPin},
		{"the key names another root", planehost.SetupRecord{PlaneURL: plane.URL(), CAPin: "sha256:bb", FirstLoginDone: true}, ""},
		{"the key is another plane's", planehost.SetupRecord{PlaneURL: "https://other.example", CAPin: keyPin, FirstLoginDone: true}, ""},
		{"an earlier attempt failed", planehost.SetupRecord{PlaneURL: plane.URL(), CAPin: keyPin}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &setup{
				call:          &factory.Call{Call: &command.Call{Getenv: func(string) string { return "" }}},
				stateDir:      t.TempDir(),
				restoreSource: &restoreSource{plane: plane, recoveryKey: recoverykey.Key{PlaneCAPin: keyPin}},
			}
			c.record.ID = "setup"
			if err := c.record.Save(s.stateDir); err != nil {
				t.Fatal(err)
			}

			if got, err := s.expectedBackupRootPin(t.Context()); got != c.want || (err != nil) != (c.want == "") {
				t.Errorf("got %q and %v, want %q", got, err, c.want)
			}
		})
	}
}
