package cli

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestEnrollNamesMissingSignerFile(t *testing.T) {
	var errOut strings.Builder
	exit := Main([]string{"agentd", "enroll", "--plane", "https://plane.example", "--data", filepath.Join(t.TempDir(), "data")},
		command.IO{Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: &errOut, Getenv: os.Getenv}, "1")
	if exit != fault.Usage || !strings.Contains(errOut.String(), "hint: copy the public key") {
		t.Errorf("Main: got exit %v, %q; want a usage error with a hint to copy the public key", exit, errOut.String())
	}
}

func TestMakeDataCreatesLogDirectory(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	if err := makeDataDir(data); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{data, filepath.Join(data, agentpath.LogDir)} {
		if st, err := os.Stat(dir); err != nil || st.Mode().Perm() != 0o700 {
			t.Errorf("os.Stat(dir): got dir %v, %v, error %v; want mode 0700 and no error", dir, st, err)
		}
	}
}

func aCredential(t *testing.T, plane string) string {
	t.Helper()
	b, err := json.Marshal(wire.Credential{Schema: wire.SchemaCredential, MachineID: "m_aaaaaaaaaaaaaaaaaaaaaaaaaa", Generation: 1,
		Secret: strings.Repeat("s", 40), Plane: wire.PlaneEndpoint{URL: plane, RootsPEM: "system"}})
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestRepeatedInstallSaysThatCredentialIsInstalled(t *testing.T) { // R6
	data := filepath.Join(t.TempDir(), "data")
	for _, want := range []string{"installed the credential of m_aaaaaaaaaaaaaaaaaaaaaaaaaa, generation 1\n", "is already installed\n"} {
		var errOut strings.Builder
		exit := Main([]string{"agentd", "credential", "install", "--data", data, "--runtime", data},
			command.IO{Stdin: strings.NewReader(aCredential(t, "https://plane.example")), Stdout: io.Discard, Stderr: &errOut, Getenv: os.Getenv}, "1")
		if exit != 0 || !strings.HasSuffix(errOut.String(), want) {
			t.Errorf("exit %d, %q, want %q", exit, errOut.String(), want)
		}
	}
}

// unreadable is a data directory whose files cannot be read.
type unreadable struct{ credential.Dir }

func (unreadable) Read(string) ([]byte, error) { return nil, syscall.EIO }

// An unreadable credential must cause an error. If it counted as missing, enroll would treat the machine as not
// admitted, and replace its signers with those of the bundle.
func TestEnrollDoesNotTakeUnreadableCredentialForMissing(t *testing.T) { // R6
	creds := credential.Open(unreadable{})
	if _, err := admittedMachineID(creds, "https://plane.example", false); err == nil || fault.Of(err).Code != "credential_unreadable" {
		t.Errorf(`admitted: got %v, want an error with code "credential_unreadable"`, err)
	}
	if m, err := admittedMachineID(creds, "https://plane.example", true); m != "" || err != nil {
		t.Errorf("with --replace: %q, %v", m, err)
	}
}

func TestEnrollLeavesAnotherPlaneOnlyWithReplace(t *testing.T) { // R6
	creds := credential.Open(credential.Dir(t.TempDir()))
	doc, err := credential.ReadDocument(strings.NewReader(aCredential(t, "https://plane.example")))
	if err != nil {
		t.Fatal(err)
	}

	if _, err := creds.Install(doc, false); err != nil {
		t.Fatal(err)
	}

	creds.Reload()
	if m, err := admittedMachineID(creds, "https://plane.example", false); err != nil || m != doc.MachineID {
		t.Errorf("at the same plane: %q, %v", m, err)
	}

	if m, err := admittedMachineID(creds, "https://other.example", false); m != "" || err == nil || !strings.Contains(fault.Of(err).Hint, "--replace") {
		t.Errorf("at another plane: %q, %v", m, err)
	}
	if m, err := admittedMachineID(creds, "https://other.example", true); m != "" || err != nil {
		t.Errorf("at another plane with --replace: %q, %v", m, err)
	}
}
