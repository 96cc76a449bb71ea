package agentpath

import "testing"

// Without their OS machine IDs, two Macs that share a home directory would use the same data directory.
func TestResolveNeedsMachineIDOnDarwin(t *testing.T) {
	f := Facts{Scope: ScopeUser, OS: "darwin", Account: "dana", UID: 501, Home: "/Users/dana"}
	if d, err := Resolve(f); err == nil {
		t.Errorf("a Mac without an ID got %s", d.Data)
	}

	f.OSMachineID = "4C4C4544-0000-1010-8080-B7C04F4E4D32"
	if _, err := Resolve(f); err != nil {
		t.Error(err)
	}

	f.OS, f.OSMachineID = "linux", ""
	if d, err := Resolve(f); err != nil || d.Data != "/Users/dana/.local/share/fleet-agent/local" {
		t.Errorf(`Resolve: got %+v, error %v; want Data = "/Users/dana/.local/share/fleet-agent/local" and no error`, d, err)
	}
}

func TestResolveUsesNoRunOnDarwin(t *testing.T) {
	for os, want := range map[string]string{"darwin": "/var/lib/fleet-agent/dana/run", "linux": "/run/fleet-agent/dana"} {
		if d, err := Resolve(Facts{Scope: ScopeSystem, OS: os, Account: "dana", UID: 501}); err != nil || d.Runtime != want {
			t.Errorf("%s: Resolve: got Runtime %s, error %v; want Runtime = %v and no error", os, d.Runtime, err, want)
		}
	}
}
