//go:build integration

package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// On a full disk, the plane refuses changes and still answers plain check-ins.
func TestPlaneSurvivesFullDisk(t *testing.T) { // R19
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("mounting a small file system needs root")
	}

	mount := t.TempDir()
	if err := syscall.Mount("tmpfs", mount, "tmpfs", 0, "size=2m"); err != nil {
		t.Skipf("cannot mount a tmpfs here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(mount, syscall.MNT_DETACH) })

	p := initPlane(t, filepath.Join(mount, "data"))
	p.start()
	ca, err := os.ReadFile(filepath.Join(p.dir, "root.pem"))
	if err != nil {
		t.Fatal(err)
	}

	p.roots = string(ca)
	owner := p.owner()
	b := p.newBox()
	b.admit(owner, "web")
	b.mustCheckIn(dialIfRunning)
	if err := os.WriteFile(filepath.Join(mount, "ballast"), make([]byte, 4<<20), 0o600); err == nil {
		t.Fatal("the disk is not full")
	}

	// Use up the free pages in the file of the store, so that further changes need
	// more disk space.
	refused := 0
	for range 3000 {
		_, err := owner.Admit(t.Context(), wire.AdmitRequest{
			InstallationDigest: secret.New("").Digest().Hex(),
			CredentialDigest:   secret.New("").Digest().Hex(),
		})
		if err != nil {
			if f := fault.Of(err); f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, "cannot write to its store") {
				t.Fatalf(`got message %q, want exit fault.Unreachable and text containing "cannot write to its store"`, f.Msg)
			}
			if refused++; refused == 3 {
				break
			}
		}
	}

	if refused == 0 {
		t.Fatal("the store never was full")
	}

	for range 5 {
		b.mustCheckIn(dialIfRunning) // the plane answers this check-in from memory
	}

	m, err := owner.Machine(t.Context(), b.id)
	if err != nil || m.Presence != wire.Present {
		t.Fatalf("Machine: got %+v, error %v; want Presence = wire.Present and no error", m, err)
	}

	if out, _, exit := planed(t, "status", "--data", p.dir); exit != 0 || !strings.Contains(out, "store_error") || !strings.Contains(out, "no space left") {
		t.Errorf(`planed status: got exit %v, stdout %q; want exit 0, stdout containing "store_error" and "no space left"`, exit, out)
	}

	before, err := owner.Machines(t.Context(), wire.MachineFilter{})
	if err != nil {
		t.Fatal(err)
	}

	p.kill()
	os.Remove(filepath.Join(mount, "ballast"))
	mustPlaned(t, "check", "--data", p.dir)
	p.start()

	after, err := owner.Machines(t.Context(), wire.MachineFilter{})
	if err != nil || len(after.Machines) != len(before.Machines) {
		t.Fatalf("Machines: got %v, %v, error %v; want the same number of machines as before", len(before.Machines), len(after.Machines), err)
	}

	b.mustCheckIn(dialIfRunning)
	if a := p.newBox().admit(owner, ""); a.Status != wire.AdmitNew {
		t.Fatalf(`admit(owner, ""): got %+v, want Status = wire.AdmitNew`, a)
	}

	// After a disk error, the file system becomes read-only. The operator must still be able to check the store and
	// copy its data.
	p.kill()
	if err := syscall.Mount("", mount, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	saved := t.TempDir()
	for _, args := range [][]string{{"check"}, {"backup", saved + "/backup"}, {"audit", "export", saved + "/audit"}} {
		if out, errOut, exit := planed(t, append(args, "--data", p.dir)...); exit != 0 {
			t.Errorf("planed: got exit %v, args %v, stdout %q, stderr %q; want exit 0", exit, args, out, errOut)
		}
	}
}
