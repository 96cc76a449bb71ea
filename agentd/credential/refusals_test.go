package credential

import (
	"encoding/json"
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// garbling is a disk that returns other content for one file.
type garbling struct {
	*disk
	name string
}

func (g garbling) Read(name string) ([]byte, error) {
	if name == g.name {
		return []byte("garbled"), nil
	}
	return g.disk.Read(name)
}

func TestReplaceReadsFileBack(t *testing.T) { // R21
	for garbled, want := range map[string]bool{"other": true, "file.tmp": false, "file": false} {
		if err := ReplaceAndVerify(garbling{newDisk(), garbled}, "file", []byte("new")); (err == nil) != want {
			t.Errorf("%s is garbled: got %v", garbled, err)
		}
	}
}

func TestCredentialFileIsPrivate(t *testing.T) { // R1
	dir := Dir(t.TempDir())
	if err := ReplaceAndVerify(dir, CurrentFile, []byte("secret")); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Stat(dir.path(CurrentFile)); err != nil || info.Mode() != 0o600 {
		t.Fatalf("got %v, error %v", info, err)
	}
	if err := os.Chmod(dir.path(CurrentFile), 0o640); err != nil {
		t.Fatal(err)
	}
	if _, err := dir.Read(CurrentFile); err == nil {
		t.Error("a file that the group can read is used")
	}
}

func TestDamagedCredentialIsRecognized(t *testing.T) { // R21
	for name, damage := range map[string]func(*credentialFile){
		"intact":     func(*credentialFile) {},
		"secret":     func(f *credentialFile) { f.Secret = "fm_b" },
		"machine":    func(f *credentialFile) { f.MachineID = "x" },
		"generation": func(f *credentialFile) { f.Generation = 0 },
		"schema":     func(f *credentialFile) { f.Schema = "x" },
	} {
		f := credentialFile{Schema: fileSchema, MachineID: wire.NewMachineID(), Generation: 1, Secret: "fm_a", SecretDigest: secret.FromString("fm_a").Digest().Hex()}
		damage(&f)
		text, _ := json.Marshal(f)
		if got := IsCredentialFile(text); got != (name == "intact") {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestBehindPresentsNewerCredentialIfThereIsOne(t *testing.T) { // R22
	for want, staged := range map[slot]*Credential{current: nil, next: {Generation: 3}} {
		s := &Store{slotToPresent: current}
		s.credentialBySlot[current] = &Credential{Generation: 2, Secret: secret.New("fm_")}
		s.credentialBySlot[next] = staged
		s.MarkRefused(*s.credentialBySlot[current], wire.CodeBehind)
		if s.slotToPresent != want || s.credentialBySlot[current] == nil || (s.credentialState == wire.CredentialBehind) != (staged == nil) {
			t.Errorf("got slot %d, state %q; want slot %d", s.slotToPresent, s.credentialState, want)
		}
	}
}
