package agent

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestStaysDownAfterReboot(t *testing.T) {
	for _, c := range []struct {
		name, code, need string
		unattended, want bool
	}{
		{name: "other finding", code: "clock_skew", need: needLinger},
		{name: "no lingering", code: wire.CodeLingerDisabled, need: needLinger, unattended: true, want: true},
		{name: "service needs a login", code: wire.CodeLoginBound, need: needLogin, unattended: true, want: true},
		{name: "logind kills at logout", code: wire.CodeLoginBound, need: "background"},
		{name: "no crontab line", code: wire.CodeNotAtBoot, need: "crontab", want: true},
		{name: "started by rc.local", code: wire.CodeNotAtBoot, need: "crontab", unattended: true},
	} {
		if got := staysDownAfterReboot([]wire.Blocker{{Code: c.code}}, []string{c.need}, c.unattended); got != c.want {
			t.Errorf("%s: staysDownAfterReboot = %v, want %v", c.name, got, c.want)
		}
	}
}
