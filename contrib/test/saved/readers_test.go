package saved

import (
	"bytes"
	"os"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/planed/audit"
)

const key = "ssh-ed25519\tAAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\n"

func TestSigners(t *testing.T) {
	for name, form := range Forms("# ours\n" + key) {
		if keys, err := artifact.ParseSigners([]byte(form)); len(keys) != 1 {
			t.Error(name, keys, err)
		}
		if keys, _, err := signerfile.Read([]byte(form)); len(keys) != 1 {
			t.Error(name, keys, err)
		}
	}
}

func TestRevocationInFirstLineOfKnownHosts(t *testing.T) {
	Files(t, "@revoked box "+key+"box "+key, func(t *testing.T, path string) {
		if lines, err := hostkey.ReadKnownHosts([]string{path}, "box"); len(lines) != 2 || lines[0].Marker != "revoked" {
			t.Error(lines, err)
		}
	})
}

func TestToken(t *testing.T) {
	Files(t, "ft_secret\n", func(t *testing.T, path string) {
		if token, err := localstate.TokenFile(path); token.Reveal() != "ft_secret" {
			t.Errorf("%q, %v", token.Reveal(), err)
		}
	})
}

func TestAuditLogIsReadAndNeverCut(t *testing.T) {
	Files(t, `{"seq":1}`+"\n"+`{"seq":2}`+"\n", func(t *testing.T, path string) {
		if sink, err := audit.OpenSink(path, wire.AuditHead{}); err == nil {
			sink.Close()
		}
		b, _ := os.ReadFile(path)
		n := 0
		if err := audit.Read(bytes.NewReader(b), func(wire.AuditEntry) error { n++; return nil }); err != nil || n != 2 {
			t.Error(n, err)
		}
	})
}
