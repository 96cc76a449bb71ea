package server

import (
	"errors"
	"io"
	"os"
	"sync"
	"syscall"
	"testing"
)

func TestUploadIsOnDiskOnce(t *testing.T) { // R53
	for name, c := range map[string]struct {
		failure        error
		stored, inFile string
		isSpent        bool
	}{
		"complete":    {nil, "abcd", "", true},
		"interrupted": {errCutOff, "", "abcd", false},
		"full disk":   {syscall.ENOSPC, "", "abcd", true},
	} {
		t.Run(name, func(t *testing.T) {
			file, err := os.Create(t.TempDir() + "/upload")
			must(t, err)
			defer file.Close()

			s := &spoolReader{file: file, objectSize: 4, copyMu: new(sync.Mutex)}
			wantFreeTurn := func() {
				if !s.copyMu.TryLock() {
					t.Fatal("the upload blocks the others")
				}
				s.copyMu.Unlock()
			}
			s.receiveRest = func() error {
				wantFreeTurn()
				file.WriteString("abcd")
				return c.failure
			}

			stored, err := io.ReadAll(s)
			inFile, _ := os.ReadFile(file.Name())
			if !errors.Is(err, c.failure) || string(stored) != c.stored || string(inFile) != c.inFile || s.isUnresumable != c.isSpent {
				t.Errorf("stored %q and left %q (spent: %t, error: %v), want %+v", stored, inFile, s.isUnresumable, err, c)
			}
			wantFreeTurn()
		})
	}
}
