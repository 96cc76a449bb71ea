package server

import (
	"fmt"
	"os"
	"syscall"
	"testing"
)

func TestTeamCanChangeOnFullDisk(t *testing.T) { // R23
	mount := t.TempDir()
	if err := syscall.Mount("tmpfs", mount, "tmpfs", 0, "size=8m"); err != nil {
		t.Skipf("cannot mount a small file system here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(mount, syscall.MNT_DETACH) })

	f := newFixture(t)
	f.stop()
	f.config.DataDir = mount + "/data"
	f.start()
	must(t, f.server.slotStore.emergencyReserve.restoreFiller(reserveBytes))

	ballast, err := os.Create(mount + "/ballast")
	must(t, err)
	defer ballast.Close()
	fill := func() { ballast.Write(make([]byte, 8<<20)) } // it fails when the disk is full

	for range 5 {
		fill()
		f.sendNewTeam(newSigner(t), newSigner(t))
	}

	pack := make([]byte, 100<<10)
	for i := 0; err == nil; i++ {
		fill()
		err = f.server.storeDirectoryObject(objectMeta{Path: fmt.Sprint("team/member-", i)}, pack, false)
	}
	fill()
	must(t, f.server.storeDirectoryObject(objectMeta{Path: "team/admin"}, pack, true))
}
