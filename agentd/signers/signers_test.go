package signers

import (
	"crypto/ed25519"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func key(t testing.TB, seed string) (line string, k ssh.PublicKey) {
	t.Helper()
	k, err := ssh.NewPublicKey(ed25519.NewKeyFromSeed([]byte(strings.Repeat(seed, ed25519.SeedSize))).Public())
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(k))), k
}

func TestKeysForOrdersCannotSignStatements(t *testing.T) { // R37
	data := t.TempDir()
	dana, _ := key(t, "d")
	ci, ciKey := key(t, "c")
	for _, x := range []struct {
		line       string
		ordersOnly bool
	}{{dana + " dana@laptop", false}, {ci + " nightly jobs", true}, {ci, true}} {
		if _, err := add(data, []byte(x.line+"\n"), x.ordersOnly, LocalChangeNumber); err != nil {
			t.Fatal(err)
		}
	}

	all, err := List(data)
	if err != nil || len(all) != 2 || all[0].OrdersOnly || all[0].Comment != "dana@laptop" || !all[1].OrdersOnly || all[1].Comment != "nightly jobs" {
		t.Fatalf("List: got all %+v, error %v; want dana's full key, then the key for orders only", all, err)
	}

	if keys, err := List(data); err != nil || len(keys) != 2 {
		t.Errorf("List: got keys %v, error %v; want 2 keys and no error", keys, err)
	}

	// agentd/credential reads this file when it verifies a statement.
	statements, err := artifact.LoadSigners(filepath.Join(data, agentpath.SignersFile))
	if err != nil || len(statements) != 1 {
		t.Errorf("LoadSigners: got statements %v, error %v; want 1 entry in statements and no error", statements, err)
	}

	missing, err := Remove(data, []string{ssh.FingerprintSHA256(ciKey), "SHA256:unknown"}, 1)
	if err != nil || !slices.Equal(missing, []string{"SHA256:unknown"}) {
		t.Errorf(`Remove: got missing %v, error %v; want missing ["SHA256:unknown"] and no error`, missing, err)
	}

	if all, err = List(data); err != nil || len(all) != 1 {
		t.Errorf("List: got all %+v, error %v; want 1 entry in all and no error", all, err)
	}
}

func TestAddingAgainWidensKey(t *testing.T) {
	data := t.TempDir()
	line, _ := key(t, "a")
	for _, ordersOnly := range []bool{true, false} {
		if _, err := add(data, []byte(line), ordersOnly, LocalChangeNumber); err != nil {
			t.Fatal(err)
		}
	}
	if all, err := List(data); err != nil || len(all) != 1 || all[0].OrdersOnly {
		t.Errorf("List: got all %+v, error %v; want 1 entry in all, all[0].OrdersOnly = false and no error", all, err)
	}
}

func TestDamagedListIsNotReplaced(t *testing.T) {
	data := t.TempDir()
	line, _ := key(t, "a")
	file := filepath.Join(data, agentpath.SignersFile)
	if err := os.WriteFile(file, []byte("ssh-ed25519 A\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := add(data, []byte(line), false, LocalChangeNumber); err == nil || !strings.Contains(err.Error(), "line 1 is not a public key") {
		t.Errorf(`add: got %v, want an error containing "line 1 is not a public key"`, err)
	}
	if _, err := List(data); err == nil {
		t.Error("a damaged list is accepted")
	}
	if b, _ := os.ReadFile(file); string(b) != "ssh-ed25519 A\n" {
		t.Errorf("the file has changed: %q", b)
	}
}

func TestListNeverGrowsBeyondWhatCanBeRead(t *testing.T) {
	data := t.TempDir()
	for _, seed := range []string{"a", "b"} {
		line, _ := key(t, seed)
		if _, err := add(data, []byte(line+" "+strings.Repeat("x", maxFile/2)), false, LocalChangeNumber); (err == nil) != (seed == "a") {
			t.Errorf("key %s: %v", seed, err)
		}
	}
	if all, err := List(data); len(all) != 1 {
		t.Errorf("%d keys, %v", len(all), err)
	}
}

// add gives the keys of a list their rights.
func add(data string, text []byte, ordersOnly bool, number ChangeNumber) ([]wire.Signer, error) {
	keys, _, err := signerfile.ParseStrict(text)
	if err != nil {
		return nil, err
	}
	for i := range keys {
		keys[i].OrdersOnly = keys[i].OrdersOnly || ordersOnly
	}
	return AddOrUpdate(data, keys, number)
}
