package readiness

import (
	"slices"
	"testing"
)

func TestVendorBlockOutlastsRestart(t *testing.T) { // R30
	acme := func(result string) string {
		return `echo '{"schema":"fleet.findings/v1","probes":[{"name":"acme",` + result + `}]}'`
	}
	blocks := acme(`"ok":true,"findings":[{"code":"acme.no_licence","severity":"block"}]`)

	fails := acme(`"ok":false,"error":"not up yet"`)
	for _, c := range []struct {
		name string
		runs []string // the agent restarts before each
		want bool
	}{
		{"the probe fails", []string{blocks, fails, fails}, true},
		{"all probes fail", []string{blocks, "exit 1", "exit 1"}, true},
		{"the problem is gone", []string{blocks, acme(`"ok":true`), fails}, false},
		{"the plugin was removed", []string{blocks, clean, "exit 1"}, false},
		{"only a warning", []string{acme(`"ok":true,"findings":[{"code":"acme.no_licence","severity":"warn"}]`), fails}, false},
	} {
		data := t.TempDir()
		var k *Keeper
		for _, script := range c.runs {
			k, _, _ = keeper(t, script)
			k.DataDir = data
			k.Init()
			k.probe(t.Context())
			k.probe(t.Context())
		}

		if slices.Contains(codes(k), "acme.no_licence") != c.want {
			t.Errorf("%s: got the blockers %v, want the vendor's among them: %t", c.name, codes(k), c.want)
		}
	}
}
