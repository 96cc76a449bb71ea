//go:build integration

package released

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/server"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// withDepot runs this version's depot during a call of use().
func withDepot(t *testing.T, dir string, use func(depot.BuiltIn) error) {
	t.Helper()
	s, err := server.Open(server.Config{DataDir: dir + "/data", SignersFile: dir + "/signers", LimitBytes: 1 << 30, Log: slog.New(slog.DiscardHandler), Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error)
	go func() { served <- s.Serve(ctx, listener) }()
	client := depot.NewClient("https://"+listener.Addr().String(), s.Pin(), depot.Route{})
	err = use(depot.BuiltIn{Client: client})
	client.Close()
	stop()
	if serveErr := <-served; err != nil || serveErr != nil {
		t.Fatalf("got error %v, error %v; want no error", err, serveErr)
	}
}

func TestReleasedDepotKeepsShelfAndInvitation(t *testing.T) { // R52
	depotd := filepath.Join(Latest.Need(t).Bin, "depotd")
	dir := t.TempDir()
	_, private, _ := ed25519.GenerateKey(nil)
	key, err := ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}

	invited := secret.New("fd_")
	line := invitation.DepotEntry{SecretDigest: invited.Digest(), ExpiresAt: time.Now().Add(time.Hour)}.SignersFileLine()
	if err := os.WriteFile(dir+"/signers", []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}

	sign := func(message []byte) ([]byte, error) { return artifact.Sign(message, key, wire.NamespaceRoom) }
	withDepot(t, dir, func(d depot.BuiltIn) error {
		if err := d.AcceptInvitation(t.Context(), invited, signerfile.FullAccessSigner(key.PublicKey()).PublicKey); err != nil {
			return err
		}
		reservation, err := d.Reserve(t.Context(), depot.ReserveOptions{Until: time.Now().Add(time.Hour), SlotLimitBytes: 1, Sign: sign})
		if err != nil {
			return err
		}
		return d.Shelf("team").Put(t.Context(), reservation, "kept", []byte("tea"), time.Time{})
	})

	old := exec.CommandContext(t.Context(), depotd, "serve", "--data", dir+"/data",
		"--signers", dir+"/signers", "--listen", "127.0.0.1:0", "--url", "https://127.0.0.1")
	out, err := old.StdoutPipe()
	if err == nil {
		err = old.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	first, _ := bufio.NewReader(out).ReadString('\n')
	old.Process.Signal(os.Interrupt)
	old.Wait()
	if !regexp.MustCompile(`^The depot (listens|is listening) on `).MatchString(first) {
		t.Fatalf("the released depotd does not start: %q", first)
	}

	withDepot(t, dir, func(d depot.BuiltIn) error {
		data, err := d.Shelf("team").Get(t.Context(), "kept")
		if string(data) != "tea" {
			t.Errorf("the shelf has %q", data)
		}
		return err
	})
}
