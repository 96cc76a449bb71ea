package collection

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/depot/filearchive"
)

// The caller frees the depot's copy as soon as Save returns.
func TestSavedFilesSurvivePowerCut(t *testing.T) { // R62
	flushtest.Run(t, func(disk *flushtest.Disk) {
		s := newSiteIn(t, disk.Watch(t.TempDir()))
		s.write("2027/01/log", long)
		s.write("settings", "old")
		s.collect()
		disk.Require(s.path("moor"))

		s.write("2027/01/log", long+"more")
		s.write("settings", "new")
		s.write("big", "other "+long)
		s.save(s.pack(10_000))
		disk.Require(s.path("moor"), s.path(replacedDir), s.path(partialDir))

		s.collect()
		disk.Require(s.path("moor/data/big"))

		s.assign(map[string]string{"id": "heath"})
		disk.Require(s.path("heath"), s.path(stateFile))
	})
}

func TestFormerContentIsFlushedBeforeItsNameIsReused(t *testing.T) { // R62
	flushtest.Run(t, func(disk *flushtest.Disk) {
		s := newSiteIn(t, disk.Watch(t.TempDir()))
		s.write("x", "old")
		s.collect()

		must(t, syscall.Unlink(filepath.Join(s.device, "x")))
		s.write("x/new", "new")
		disk.RequireBefore(s.path("moor/data/x/new"), s.path(replacedDir))
		s.collect()
	})
}

// Some file systems report a full disk only when a file is flushed.
func TestFullDiskLosesNothing(t *testing.T) { // R62
	flushtest.Run(t, func(disk *flushtest.Disk) {
		s := newSiteIn(t, disk.Watch(t.TempDir()))
		s.write("log", long)
		s.collect()
		s.write("log", long+"more")
		s.write("new", "new")
		archive := s.pack(filearchive.MaxBytes)
		index := s.files(indexDir)["id"]

		disk.Answer(func(path string) syscall.Errno {
			if strings.Contains(path, incomingDir) {
				return syscall.ENOSPC
			}
			return 0
		})
		if _, err := s.Save("id", bytes.NewReader(archive), false); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("got %v, want a full disk, so that the archive stays in the depot", err)
		}
		s.want("moor/data", map[string]string{"log": long})
		s.want(stateDir, map[string]string{"lock": "", "index/id": index})

		disk.Answer(func(string) syscall.Errno { return 0 })
		s.save(archive)
		s.want("moor/data", map[string]string{"log": long + "more", "new": "new"})
	})
}
