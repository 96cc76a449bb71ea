package batch

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestSecretsAreWithheldFromUnconfirmedMachine(t *testing.T) { // R7, R48
	r := newResults(t)
	r.must(r.plane.MachineKeys().SaveAudienceKey(r.machine, localstate.AudienceKeyRecord{MachineName: "web"}))
	each := func(EachReceiver) (*wire.PerMachineFile, error) { return new(wire.PerMachineFile), nil }
	for flag, job := range map[string]*Job{"--env-file": {HasSecretEnv: true}, "--each": {EachSource: each}} {
		for label, want := range map[string]bool{"site": true, naming.UnconfirmedLabel: false} {
			c := &Client{Finder: &Finder{Plane: r.plane}, PreviewLabelsByMachine: map[string]map[string]string{r.machine: {label: "x"}}}
			po := &PendingOrder{ID: r.machine, Name: "web", job: job}
			if err := c.checkAndAttachSecrets(po); (err == nil) != want {
				t.Errorf("%s, label %s: got %v", flag, label, err)
			}
		}
	}
}
