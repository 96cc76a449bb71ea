package host

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

func FuzzParseLinks(f *testing.F) {
	f.Add([]byte(`{"schema":"fleet.links/v1","plane":"https://plane","links":[{"machine":"` + clitest.IDWeb + `","host":"web"}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		doc, err := parseLinks(b)
		if err != nil {
			return
		}
		for _, l := range doc.Links {
			if !wire.IsMachineID(l.MachineID) || l.Host == "" || l.Host[0] == '-' {
				t.Errorf("parsed link: got %+v, want a machine ID and a host that is not an option", l)
			}
		}
	})
}
