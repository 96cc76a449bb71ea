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
			t.Errorf("ParseSigners: got name %v, keys %v, error %v; want 1 entry in keys", name, keys, err)
		}
		if keys, _, err := signerfile.ParseStrict([]byte(form)); len(keys) != 1 {
			t.Errorf("ParseStrict: got name %v, keys %v, error %v; want 1 entry in keys", name, keys, err)
		}
	}
}

func TestRevocationInFirstLineOfKnownHosts(t *testing.T) {
	Files(t, "@revoked box "+key+"box "+key, func(t *testing.T, path string) {
		if lines, err := hostkey.ReadKnownHosts([]string{path}, "box"); len(lines) != 2 || lines[0].Marker != "revoked" {
			t.Errorf(`ReadKnownHosts: got lines %v, error %v; want 2 lines and lines[0].Marker = "revoked"`, lines, err)
		}
	})
}

func TestToken(t *testing.T) {
	Files(t, "ft_secret\n", func(t *testing.T, path string) {
		if token, err := localstate.ReadTokenFile(path); token.Reveal() != "ft_secret" {
			t.Errorf("ReadTokenFile: got %q, error %v; want the token in the file", token.Reveal(), err)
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
		if err := audit.ReadCopy(bytes.NewReader(b), func(wire.AuditEntry) error { n++; return nil }); err != nil || n != 2 {
			t.Errorf("ReadCopy: got %v, error %v; want 2 entries and no error", n, err)
		}
	})
}
