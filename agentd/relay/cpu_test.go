package relay

import (
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/crypto/ssh"
)

func TestProcessorWithAESIsOfferedAES(t *testing.T) {
	if got := ciphersFor(true); !slices.Contains(got, ssh.CipherAES128GCM) {
		t.Errorf("got %q, want AES-GCM among them", got)
	}
}

func TestProcessorWithoutAESNegotiatesChaCha20(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("every Mac has AES instructions")
	}

	const withoutAES = "cpu.aes=off"
	if os.Getenv("GODEBUG") != withoutAES {
		again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		again.Env = append(os.Environ(), "GODEBUG="+withoutAES)
		if out, err := again.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}

	// The client has the library's defaults, as all released ones do.
	got := startGateway(t, t.TempDir(), "").(ssh.AlgorithmsConnMetadata).Algorithms()
	if got.Read.Cipher != ssh.CipherChaCha20Poly1305 || got.Write.Cipher != ssh.CipherChaCha20Poly1305 {
		t.Errorf("the gateway negotiated %+v", got)
	}

	gateway, err := noAuthServerConfig()
	if err != nil {
		t.Fatal(err)
	}
	if relay := serverConfig(newKey(), nil); !slices.Equal(relay.Ciphers, gateway.Ciphers) {
		t.Errorf("the relay offers %q, want %q", relay.Ciphers, gateway.Ciphers)
	}
}
