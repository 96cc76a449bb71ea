package login

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyUmaskOfFirstBootIsReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		umask, uid int
		variable   string
		want       bool
	}{
		"the first-boot service":  {0o077, 0, "PATH=/bin", true},
		"a person's choice":       {0o077, 0, "SHELL=/bin/sh", false},
		"another account":         {0o077, 1000, "PATH=/bin", false},
		"the umask of a standard": {0o027, 0, "PATH=/bin", false},
	} {
		l := &wire.SSHLoginEnv{Umask: c.umask, Env: []wire.Bytes{wire.Bytes(c.variable)}}
		if got := hasFirstBootUmask(l, c.uid); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestDefaultUmaskFollowsSystem(t *testing.T) {
	for defs, want := range map[string]int{"": 0o022, "#UMASK 077\n": 0o022, "UMASK\t\t027\n": 0o027, "UMASK 077 # strict": 0o077, "UMASK 7777": 0o022} {
		if got := defaultUmask(defs); got != want {
			t.Errorf("%q: got %03o, want %03o", defs, got, want)
		}
	}
}

func FuzzDefaultUmask(f *testing.F) {
	f.Add("UMASK 022\nUMASK\nUMASK -1")
	f.Fuzz(func(t *testing.T, defs string) {
		if got := defaultUmask(defs); got&^0o777 != 0 {
			t.Errorf("got %o", got)
		}
	})
}
