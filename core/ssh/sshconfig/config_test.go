package sshconfig

import (
	"strings"
	"testing"
)

func TestMLKEMIsOfferedUnlessPersonHasChosenList(t *testing.T) {
	const mlkem = "mlkem768x25519-sha256,"
	for _, c := range []struct{ name, configured, defaults, want string }{
		{"some defaults are removed", "a,b,c", "a,b,c,d", mlkem + "a,b,c"},
		{"one algorithm", "a", "a,b,c,d", "a"},
		{"own list", "b,c,d", "a,b,c,d", "b,c,d"},
		{"ML-KEM is removed", "a,b,c", "a,b,c," + mlkem + "d", "a,b,c"},
	} {
		if got := strings.Join(withMLKEMIfNearDefaults(strings.Split(c.configured, ","), c.defaults), ","); got != c.want {
			t.Errorf("%s: got %s", c.name, got)
		}
	}
}
