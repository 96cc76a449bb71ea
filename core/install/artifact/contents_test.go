package artifact

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestCheckPluginsKept(t *testing.T) { // R4
	with := func(version string) Contents {
		if version == "" {
			return Contents{}
		}
		return Contents{Plugins: []wire.MachinePlugin{{Name: "service-a", Version: version}}}
	}

	remove := AllowedPluginLosses{Remove: []string{"service-a"}}
	downgrade := AllowedPluginLosses{Downgrade: []string{"service-a"}}
	fromTwo := AllowedPluginLosses{Downgrade: []string{DowngradeFrom("service-a", "2.0.0")}}
	for _, c := range []struct {
		from, to, manager string
		allowed           AllowedPluginLosses
		refused           bool
	}{
		{to: "1.0.0"},
		{from: "1.0.0-rc1", to: "1.0.0"},
		{from: "1.9", to: "1.10"},
		{from: "1.10", to: "v1.9", refused: true},
		{from: "2027-02-01", to: "2026-12-31", refused: true},
		{from: "2.0.0", to: "1.0.0", allowed: remove, refused: true},
		{from: "2.0.0", to: "1.0.0", allowed: downgrade},
		{from: "2.0.0", to: "1.0.0", allowed: fromTwo},
		{from: "3.0.0", to: "1.0.0", allowed: fromTwo, refused: true},
		{from: "1.0.0", allowed: downgrade, refused: true},
		{from: "1.0.0", allowed: AllowedPluginLosses{Remove: []string{"probe-a"}}, refused: true},
		{from: "1.0.0", allowed: remove},
		{from: "1.0.0", allowed: remove, manager: "a", refused: true},
	} {
		err := with(c.from).CheckPluginsKept(with(c.to), c.manager, c.allowed)
		if (fault.CodeOf(err) == CodePluginKept) != c.refused {
			t.Errorf("%+v: CheckPluginsKept: got %v, want a refusal only for a kept plugin", c, err)
		}
	}
}

func TestKeptPluginHintWorksAsPrinted(t *testing.T) { // R4
	machine := Contents{Plugins: []wire.MachinePlugin{{Name: "probe-a"}, {Name: "probe-b"}, {Name: "service-c"}}}
	hint := fault.Of(machine.CheckPluginsKept(Contents{}, "c", AllowedPluginLosses{})).Hint
	if strings.Contains(hint, "--remove-plugin") {
		t.Errorf("no flag removes the service manager, but the hint is %q", hint)
	}

	hint = fault.Of(machine.CheckPluginsKept(Contents{}, "systemd", AllowedPluginLosses{})).Hint
	if !strings.HasSuffix(hint, " --remove-plugin probe-a --remove-plugin probe-b --remove-plugin service-c") {
		t.Errorf("got the hint %q, want a flag for each plugin", hint)
	}
}

// filesWithProbe returns the manifest and the lock file of an artifact with a vendor's probe.
func filesWithProbe(t testing.TB) (manifest, lock []byte) {
	lock = fmt.Appendf(nil, `{"plugins":[{"file":"fleet-probe-a","sha256":%q,"description":{"version":"2"}},{"file":"fleet-probe-host","sha256":%q}]}`,
		ID([]byte("a")), ID(nil))
	a, err := Build{OS: "linux", Arch: "amd64", Version: "1.0.0", Symlinks: map[string]string{Probes: Plugins, "fleet-probe-host": Plugins},
		Files: map[string][]byte{Agent: nil, Shim: nil, Plugins: nil, Lock: lock, "fleet-probe-a": []byte("a")}}.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return a.ManifestBytes, lock
}

func TestOneDamagedFileHidesNoPlugin(t *testing.T) {
	manifest, lock := filesWithProbe(t)
	for _, c := range []Contents{ParseContents(manifest, lock), ParseContents(manifest[:20], lock), ParseContents(manifest, lock[:20])} {
		if len(c.Plugins) != 1 || !c.HasPlugin("probe-a") {
			t.Errorf("got %s", c)
		}
	}
}

func FuzzParseContents(f *testing.F) {
	manifest, lock := filesWithProbe(f)
	f.Add(manifest, lock)
	f.Add([]byte("{"), []byte(`{"plugins":[{"file":"fleet-probe-../x","sha256":"1"}]}`))
	f.Fuzz(func(t *testing.T, manifest, lock []byte) {
		for _, p := range ParseContents(manifest, lock).Plugins {
			if !p.Valid() {
				t.Errorf("accepted %+v", p)
			}
		}
	})
}
