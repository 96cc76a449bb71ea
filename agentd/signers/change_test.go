package signers

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// filesWith returns the names of the lists that contain a key.
func filesWith(data, line string) (names []string) {
	for _, l := range signersFiles {
		text, _ := os.ReadFile(filepath.Join(data, l.name))
		if strings.Contains(string(text), line) {
			names = append(names, l.name)
		}
	}
	return names
}

func writeList(t *testing.T, data, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(data, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestKeyIsOnlyInFileOfItsLatestKind(t *testing.T) { // R37
	line, _ := key(t, "a")
	fileOf := map[string]string{"": agentpath.SignersFile, "orders-only ": agentpath.OrderSignersFile, `command="id" `: agentpath.LimitedSignersFile}
	for first := range fileOf {
		for second, want := range fileOf {
			data := t.TempDir()
			for _, options := range []string{first, second} {
				if _, err := add(data, []byte(options+line), false, LocalChangeNumber); err != nil {
					t.Fatal(err)
				}
			}
			if got := filesWith(data, line); !slices.Equal(got, []string{want}) {
				t.Errorf("%q, then %q: the key is in %v", first, second, got)
			}
		}
	}
}

func TestOlderAdditionDoesNotUndoNarrowing(t *testing.T) { // R37
	data := t.TempDir()
	line, _ := key(t, "a")
	for range 2 { // a retry repeats the number
		if _, err := add(data, []byte(`command="id" `+line), false, 20); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := add(data, []byte(line), false, 10); !errors.Is(err, ErrRemovedSince) {
		t.Errorf("add: got %v, want ErrRemovedSince", err)
	}
}

func TestListShowsWidestRightThatAnAgentGrants(t *testing.T) {
	data := t.TempDir()
	both, _ := key(t, "a")
	edited, _ := key(t, "b")
	writeList(t, data, agentpath.LimitedSignersFile, `command="id" `+both)
	writeList(t, data, agentpath.SignersFile, `command="id" `+edited+"\n"+both)

	all, err := List(data)
	if err != nil || len(all) != 2 || all[0].PublicKey != both || all[0].Kind() != wire.SignerFull || all[1].Kind() != wire.SignerLimited {
		t.Errorf("List: got all %+v, error %v; want a full signer, then a limited one", all, err)
	}

	writeList(t, data, agentpath.LimitedSignersFile, both)
	if _, err := List(data); err == nil {
		t.Error("a limited key without limits is accepted")
	}
}

func TestRemovalReachesEveryFileThatCanBeRead(t *testing.T) {
	data := t.TempDir()
	line, k := key(t, "a")
	writeList(t, data, agentpath.SignersFile, line)
	writeList(t, data, agentpath.OrderSignersFile, "damaged")
	writeList(t, data, agentpath.LimitedSignersFile, `command="id" `+line)
	_, err := Remove(data, []string{ssh.FingerprintSHA256(k) + "="}, 1)
	if left := filesWith(data, line); err == nil || len(left) > 0 {
		t.Errorf("the key is in %v, and the error is %v", left, err)
	}
}

func TestReplaceNamesDroppedKeys(t *testing.T) {
	data := t.TempDir()
	line, _ := key(t, "a")
	writeList(t, data, agentpath.SignersFile, "damaged")
	writeList(t, data, agentpath.LimitedSignersFile, `command="id" `+line)
	dropped, err := ReplaceAll(data, nil)
	all, listErr := List(data)
	if err != nil || listErr != nil || len(dropped) != 1 || len(all) > 0 {
		t.Errorf("ReplaceAll: got dropped %v, error %v, all %v, error %v; want no error, 1 entry in dropped and empty all", dropped, err, all, listErr)
	}
}
