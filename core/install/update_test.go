package install

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// stockOf returns a signed artifact for the host, and its ID.
func stockOf(t *testing.T, host *hostshell.Facts, version string, plugins ...string) (*addplugins.Composer, string) {
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}

	build := artifact.Build{OS: host.GOOS, Arch: host.GOARCH, Version: version, OutDir: t.TempDir(), Files: map[string][]byte{}}
	for _, name := range []string{artifact.Agent, artifact.Shim, artifact.Probes, artifact.Plugins, artifact.Lock} {
		build.Files[name] = []byte("{}")
	}
	for _, name := range plugins {
		build.Files[name] = []byte(version)
	}

	id, err := build.PackSignAndWrite(key)
	if err != nil {
		t.Fatal(err)
	}

	return &addplugins.Composer{StockDirs: []string{build.OutDir}, StockSigners: artifact.Signers{key.PublicKey()}, PluginCatalog: new(plugin.Catalog)}, id
}

func TestWhatStopsAutomaticUpdate(t *testing.T) { // R2, R4, R5
	tier.NeedLinux(t) // an artifact for macOS needs real programs
	host := machineOnLoopback(t).inst
	conn := host.Conn.(sshConnection).currentConn()

	stock, id := stockOf(t, host.Facts, "2.0.0")
	for name, c := range map[string]struct {
		knownAs, runs, machine, skipped string
		unpinned, stale                 bool
		want                            string
	}{
		"only a forward": {want: "connections are forwarded"}, // the last check before the upload
		"known as newer": {knownAs: "3.0.0", want: "no newer version"},
		"same version":   {runs: "2.0.0", want: "no newer version"},
		"newer version":  {runs: "3.0.0", want: "no newer version"},
		"unpinned":       {unpinned: true, want: "host key unknown"},
		"other machine":  {machine: "m_2", want: "m_2"},
		"plane is down":  {stale: true, want: "cannot check in"},
		"rolled back":    {skipped: id, want: "rolled back"},
		"damaged record": {skipped: "?", want: "must skip"},
	} {
		data := filepath.Join(t.TempDir(), "fleet-agent", steps.HostIdentityOf(host.Facts).OSMachineIDDigest)
		err := errors.Join(os.MkdirAll(data, 0o700), os.WriteFile(filepath.Join(data, agentpath.InstallationFile), []byte(id[:32]+"\n"), 0o600))
		if err == nil && c.skipped != "" {
			err = os.WriteFile(filepath.Join(data, agentpath.SkippedVersionFile), []byte(c.skipped), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}

		agent := identified{id: wire.Identity{UID: host.Facts.UID, ConfirmedRow: &wire.ConfirmedRecord{MachineID: cmp.Or(c.machine, "m_1"), Fresh: !c.stale}},
			status: wire.AgentStatus{Version: cmp.Or(c.runs, "1.0.0"), ActiveForwards: 1}}
		env := installerOf(t, toAgent{}).env
		env.ArtifactComposer = stock
		env.OpenAgent = func(context.Context, *fleetssh.Conn, agentpath.Dirs) (steps.Agent, error) { return agent, nil }
		conn.WasPinned = !c.unpinned

		_, err = env.AutoUpdateOverConn(t.Context(), conn, sshlink.Link{MachineID: "m_1", Scope: agentpath.ScopeUser, DataDir: data}, cmp.Or(c.knownAs, "1.0.0"))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
