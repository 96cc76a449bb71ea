package moving_test

import (
	"path/filepath"
	"runtime"
	"testing"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/wire"
)

// TestMTLSWorksWithReleasedPrograms changes a machine to mutual TLS and back, once with the released
// plane and the new agent, and once with the new plane and the released agent.
func TestMTLSWorksWithReleasedPrograms(t *testing.T) { // R27
	if testing.Short() {
		t.Skip("building the released programs takes too long for -short")
	}
	dir, err := filepath.Abs(released.Need(t, "../../.."))
	if err != nil {
		t.Fatal(err)
	}
	agentd := filepath.Join(dir, "../.cache/cross/linux-"+runtime.GOARCH, "agentd")
	for name, w := range map[string]func(*testing.T, ...string) *world{
		"released plane": func(t *testing.T, flags ...string) *world {
			return newWorldOf(t, filepath.Join(dir, "planed"), "agentd", flags...)
		},
		"released agent": func(t *testing.T, flags ...string) *world { return newWorldOf(t, "planed", agentd, flags...) },
	} {
		t.Run(name, func(t *testing.T) {
			w := w(t, "--mtls-listen", freeAddr(t))
			w.agent("box", readFile(t, w.data+"/root.pem"))
			for _, kind := range []string{wire.KindMTLS, wire.KindMTLS, wire.KindBearer} {
				w.must("fleet", "rotate", "box", "--kind", kind, "--wait", "--timeout", "2m")
				before := w.show("box")
				if before.Credential.Kind != kind {
					t.Fatalf("the credential has kind %s, want %s", before.Credential.Kind, kind)
				}
				w.poll("another check", func() error {
					if now := w.show("box"); !now.LastCheck.After(before.LastCheck.Time) {
						return errorf("the last check was at %s", now.LastCheck)
					}
					return nil
				})
			}
		})
	}
}
