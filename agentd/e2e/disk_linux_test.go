//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// onSmallDisk returns a machine whose data directory is on a small file system.
func onSmallDisk(t *testing.T) *machine {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("a small file system can only be mounted by root")
	}

	m := newMachine(t)
	small := m.root + "/small"
	if err := os.Mkdir(small, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := syscall.Mount("fleet-lasting", small, "tmpfs", 0, "size=4m,mode=0700"); err != nil {
		t.Skipf("cannot mount a small file system: %v", err)
	}
	t.Cleanup(func() {
		m.kill()
		m.killSessionHosts()
		syscall.Unmount(small, syscall.MNT_DETACH)
	})

	if err := os.Symlink(m.data+"/v", small+"/current"); err != nil { // the programs stay on the large file system
		t.Fatal(err)
	}

	m.data = small
	return m
}

// fill uses up the free space. The returned function releases it.
func (m *machine) fill() (free func()) {
	m.t.Helper()
	name := m.data + "/ballast"
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		m.t.Fatal(err)
	}

	for size := 1 << 20; size > 0; {
		if _, err := f.Write(make([]byte, size)); err != nil {
			size /= 2
		}
	}

	f.Close()
	return func() { os.Remove(name) }
}

func TestFullDiskIsReportedUntilItHasSpace(t *testing.T) { // R21, R29, R30
	t.Parallel()
	m := onSmallDisk(t)
	p, doc := fakeplane.Start(t)
	m.install(doc)
	free := m.fill()
	m.start()

	p.Await(t, "the blocker", func(s seen) bool {
		if s.Body.Readiness != nil {
			for _, b := range s.Body.Readiness.Blockers {
				if b.Code == "credential_unwritable" {
					return true
				}
			}
		}
		return false
	})

	if !m.running() {
		t.Fatal("agentd exited because of a full disk")
	}

	b, err := os.ReadFile(m.data + "/credential")
	if err != nil || !bytes.Contains(b, []byte(doc.Secret)) {
		t.Fatal("the working credential is gone", err)
	}

	for _, s := range p.Seen() {
		if s.Path == wire.PathRotate {
			t.Fatal("a digest was sent although its secret is not on disk")
		}
	}

	m.must("", "stop") // stopping still works
	m.waitExit()
	if err := os.Remove(m.data + "/latch"); err != nil {
		t.Fatal(err)
	}

	m.start()
	free()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })
	m.waitFor("the blocker to go", func() bool {
		return len(m.status().Blockers) == 0 || !strings.Contains(fmt.Sprint(m.status().Blockers), "credential_unwritable")
	})
}

func TestOutputLargerThanDiskArrivesWithoutLoss(t *testing.T) { // R34
	t.Parallel()
	m := onSmallDisk(t)
	p, doc := fakeplane.Start(t)
	m.install(doc)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })

	got := &output{}
	// The output is larger than the disk, and smaller than the spool's limit.
	_, exit, err := m.client().RunSession(ctx(t), wire.SessionRequest{Argv: []string{"seq", "1", "2000000"}}, agentclient.Attachment{Stdout: got})
	if err != nil || exit.Code != 0 {
		t.Fatalf("RunSession: got exit %+v, error %v; want exit code 0 and no error", exit, err)
	}

	var want bytes.Buffer
	for i := range 2_000_000 {
		fmt.Fprintln(&want, i+1)
	}

	if !bytes.Equal(got.b, want.Bytes()) {
		t.Fatalf("%d bytes of %d", len(got.b), want.Len())
	}
}

// A command that fills the disk ends normally, and its last output arrives.
func TestLastOutputArrivesAfterCommandFilledDisk(t *testing.T) { // R34
	t.Parallel()
	m := onSmallDisk(t)
	_, doc := fakeplane.Start(t)
	m.install(doc)
	m.start()
	var out bytes.Buffer

	_, exit, err := m.client().RunSession(ctx(t), wire.SessionRequest{
		Argv: []string{"sh", "-c", `cat /dev/zero >"$0" 2>/dev/null; echo build failed; exit 3`, m.data + "/filler"},
	}, agentclient.Attachment{Stdout: &out})
	if err != nil || exit.Code != 3 || out.String() != "build failed\n" {
		t.Errorf(`Run: got exit %+v, error %v, output %q; want exit code 3, output "build failed\n" and no error`, exit, err, &out)
	}

	free := m.fill()
	_, err = m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"true"}})
	if err != nil { // Create must succeed: on a full disk, the session is stored in the runtime directory
		t.Errorf("a session on a full disk: %v", err)
	}

	if err := m.client().Remove(ctx(t), m.data+"/filler", "", false); err != nil {
		t.Error(err)
	}
	free()
}

// Old output is deleted fast enough for sessions that follow one another without a pause.
func TestOldOutputIsDeletedForNewSessions(t *testing.T) { // R34
	t.Parallel()
	m := onSmallDisk(t)
	_, doc := fakeplane.Start(t)
	m.install(doc)
	m.start()

	for n := range 20 { // together, the sessions write three times the size of the disk
		var out bytes.Buffer
		_, exit, err := m.client().RunSession(ctx(t), wire.SessionRequest{Argv: []string{"head", "-c", "600000", "/dev/zero"}}, agentclient.Attachment{Stdout: &out})
		if err != nil || exit.Code != 0 || out.Len() != 600000 {
			t.Fatalf("session %d: %+v, %v, %d bytes", n, exit, err, out.Len())
		}
	}
}

func TestWriteToFullDiskKeepsOldFile(t *testing.T) {
	t.Parallel()
	m := onSmallDisk(t)
	_, doc := fakeplane.Start(t)
	m.install(doc)
	m.start()

	file := m.data + "/config"
	if err := os.WriteFile(file, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}

	free := m.fill()
	defer free()

	_, err := m.client().WriteFile(ctx(t), file, agentclient.WriteOptions{}, strings.NewReader(strings.Repeat("new", 1<<20)))
	if f := fault.Of(err); err == nil || f.Code != wire.CodeDiskFull {
		t.Errorf("WriteFile: got %v, want an error with code wire.CodeDiskFull", err)
	}

	if got := read(t, file); got != "old" {
		t.Errorf(`read(file): got %.20q, want "old"`, got)
	}
	if l, _ := filepath.Glob(m.data + "/.fleet-tmp-*"); len(l) != 0 {
		t.Errorf("left: %v", l)
	}
}

func TestWorkspaceIsRemovedFromFullDisk(t *testing.T) {
	t.Parallel()
	m := onSmallDisk(t)
	_, doc := fakeplane.Start(t)
	m.install(doc)
	m.start()
	if _, err := m.client().CreateWorkspace(ctx(t), wire.WorkspaceRequest{Name: "big", CleanupScript: "echo ran >" + m.root + "/cleanup"}); err != nil {
		t.Fatal(err)
	}

	m.fill()
	if _, err := m.client().RemoveWorkspace(ctx(t), "big", wire.RemoveWorkspaceRequest{}); err != nil || read(t, m.root+"/cleanup") != "ran\n" {
		t.Errorf("the removal failed, or ran no script: %v", err)
	}
}
