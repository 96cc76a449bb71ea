//go:build integration

package moving_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineWithOwnIntervalStaysPresent(t *testing.T) { // R9
	t.Parallel()
	for _, name := range []string{"new agent", "released agent"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			agentd := "agentd"
			if name == "released agent" {
				agentd = released.Second.Need(t).Agentd()
			}

			w := newWorldOf(t, "planed", agentd, "--test-silence", programs.ShortSilence.String())
			w.agent("kiosk", readFile(t, w.data+"/root.pem"))
			w.must("fleet", "label", "kiosk", "fleet.interval=10m")

			w.poll("a silence that is longer than the plane's limit", func() error {
				if m := w.show("kiosk"); m.IntervalS != 600 || *m.LastCheckAgeS < 3 {
					return errorf("the interval is %g s, and the last check is %g s old", m.IntervalS, *m.LastCheckAgeS)
				}
				return nil
			})

			w.must("fleet", "label", "kiosk", "fleet.interval-")
			if list := w.must("fleet", "ls", "--presence", wire.Present); !strings.Contains(list, "kiosk") {
				t.Errorf("the machine is not present:\n%s", list)
			}
		})
	}
}
