package install_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestUnattendedRestoreNeedsYesToReplaceMachine(t *testing.T) { // R54
	p := inprocess.NewPlane(t)
	for flags, wantRefusal := range map[string]bool{"--name box": true, "--name box --yes": false, "": false} {
		_, errOut, exit := p.Run(strings.Fields("setup dana@127.0.0.1 --restore missing.backup " + flags)...)
		if isRefused := exit == 9 && strings.Contains(errOut, "--name box --yes"); isRefused != wantRefusal {
			t.Errorf("%q: got exit %d and %q, want a refusal: %t", flags, exit, errOut, wantRefusal)
		}
	}
}
