//go:build integration

package cli_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func mountSmallDisk(t *testing.T, size string) string {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("mounting a small file system needs root")
	}

	mount := t.TempDir()
	if err := syscall.Mount("tmpfs", mount, "tmpfs", 0, "size="+size); err != nil {
		t.Skipf("cannot mount a tmpfs here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(mount, syscall.MNT_DETACH) })
	return mount
}

// On a full disk, the plane refuses changes and still answers plain check-ins.
func TestPlaneSurvivesFullDisk(t *testing.T) { // R19
	t.Parallel()
	mount := mountSmallDisk(t, "2m")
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

// The plane's history fills the disk, and another program takes every block that becomes free.
func TestFullDiskBlocksNoRemoval(t *testing.T) { // R23
	t.Parallel()
	mount := mountSmallDisk(t, "4m")
	sink := filepath.Join(mount, "audit.log")
	p := initPlane(t, filepath.Join(mount, "data"), "--audit-sink", sink)
	p.start()
	p.roots = string(readFile(t, filepath.Join(p.dir, "root.pem")))
	owner := p.owner()
	_, err := owner.CreateToken(t.Context(), wire.TokenRequest{Name: "leaked", Scopes: []string{wire.ScopeRead}, ExpiresS: 3600})
	succeed(t, err)
	_, err = owner.Invite(t.Context(), wire.PersonRequest{Name: "mo", Role: wire.RoleMember})
	succeed(t, err)

	var machines []*box
	for range 20 {
		b := p.newBox()
		b.admit(owner, "")
		machines = append(machines, b)
	}
	relabel := func(round int) error {
		labels := map[string]string{}
		for i := range 16 {
			labels[fmt.Sprint("label", i)] = fmt.Sprintf("%060d", round)
		}
		_, err := owner.UpdateLabels(t.Context(), machines[round%len(machines)].id, wire.LabelRequest{Set: labels})
		return err
	}
	for round := 0; err == nil; round++ {
		err = relabel(round)
	}
	if !strings.Contains(err.Error(), "cannot write to its store") {
		t.Fatalf("got %v, want a full store", err)
	}

	ballast, err := os.Create(filepath.Join(mount, "ballast"))
	succeed(t, err)
	defer ballast.Close()
	fill := func() { ballast.Write(make([]byte, 4<<20)) } // it fails when the disk is full
	fill()
	p.kill()
	p.start()

	_, err = owner.DeleteToken(t.Context(), "leaked")
	succeed(t, err)
	_, err = owner.RemovePerson(t.Context(), "mo")
	succeed(t, err)

	// An ordinary change can fit into pages that the removals have freed. The reserve would hold hundreds.
	changes := 0
	for _, b := range machines[1:] {
		fill()
		for relabel((changes+1)*len(machines)) == nil {
			if changes++; changes > 10 {
				t.Fatal("ordinary changes have used the reserve")
			}
		}
		_, err := owner.Delete(t.Context(), b.id)
		succeed(t, err)
	}
	if got := p.status().StoreWriteError; !strings.Contains(got, "no space left") {
		t.Errorf("the status has the error %q, want a full disk", got)
	}

	export := filepath.Join(p.dir, "audit.jsonl")
	if _, errOut, exit := planed(t, "audit", "export", "--data", p.dir, export); exit == 0 || !strings.Contains(errOut, export+".gz") {
		t.Errorf("planed audit export: got exit %d and %q, want a hint to compress it", exit, errOut)
	}
	mustPlaned(t, "audit", "export", "--data", p.dir, export+".gz")
	fill()
	before := fmt.Sprint(p.status().AuditHead.Seq / 2)
	mustPlaned(t, "audit", "prune", "--data", p.dir, "--before", before, "--exported", export+".gz")
	succeed(t, relabel(0))
	mustPlaned(t, "check", "--data", p.dir)
}

func TestRestoreReplaysRotatedAuditFiles(t *testing.T) { // R23
	t.Parallel()
	sink := filepath.Join(mountSmallDisk(t, "2m"), "audit.log") // on a small disk, the sink rotates early
	p := newPlane(t, "--audit-sink", sink)
	owner := p.owner()
	stolen, busy := p.newBox(), p.newBox()
	stolen.admit(owner, "stolen")
	busy.admit(owner, "busy")
	backup := filepath.Join(t.TempDir(), "backup")
	mustPlaned(t, "backup", "--data", p.dir, backup)

	_, err := owner.Delete(t.Context(), stolen.id)
	succeed(t, err)
	for round := range 100 {
		labels := map[string]string{}
		for i := range 16 {
			labels[fmt.Sprint("label", i)] = fmt.Sprintf("%060d", round)
		}
		_, err := owner.UpdateLabels(t.Context(), busy.id, wire.LabelRequest{Set: labels})
		succeed(t, err)
	}
	p.until("the deletion is in a compressed file", func() bool {
		rotated, _ := filepath.Glob(sink + ".*.gz")
		return len(rotated) > 0
	})

	p.term()
	if out, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--replay-audit", sink); exit != 0 || !strings.Contains(out, stolen.id) {
		t.Errorf("planed restore: got exit %d, %q %q, want the deletion of %s", exit, out, errOut, stolen.id)
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	succeed(t, err)
	return content
}
