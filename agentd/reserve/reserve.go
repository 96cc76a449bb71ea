// Package reserve keeps some space in the data directory, so that a full disk still takes the record of a repair and the
// removal of a key (R43).
//
// The reserve is a directory of files, the slots. Deleting one would not be enough, because the program that has filled the
// disk often keeps writing, and takes each free block at once. WriteFile therefore overwrites a slot and renames it, which
// needs neither a new block nor a new inode. If that fails, because the content is larger or the file system copies on
// write, the slot is deleted and its space helps the next try.
//
// The invariant is that of package durable: the target has its complete old content or its complete new content. It holds
// because a slot gets its name only when it is complete, and a writer first renames it to a name of its own. No two
// processes therefore write to one slot. A crash only loses a slot, which Fill replaces.
//
// The package must know nothing about what the files contain.
package reserve

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/durable"
)

const (
	slotPrefix = "slot-"
	slotBytes  = 32 << 10
	// minSlots is enough for some repairs and a change of the team's keys, which writes about ten files.
	minSlots = 32
	// Fill takes nothing from a disk that has fewer bytes or inodes free.
	minFreeBytes  = 16 << 20
	minFreeInodes = 256
)

// Fill replaces the missing slots. "largest" is the size in bytes of the largest file that may need the reserve. Fill
// writes nothing if the reserve is complete. Only one goroutine of one process may call it.
func Fill(data string, largest int64) error {
	dir := filepath.Join(data, agentpath.DiskReserveDir)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	have := map[string]bool{}
	for _, entry := range entries {
		info, err := entry.Info()
		if err == nil && isSlot(entry) && info.Size() == slotBytes {
			have[entry.Name()] = true
		} else if canSpareSlot(dir) { // otherwise a writer may be using it
			os.Remove(filepath.Join(dir, entry.Name())) // a crash has left it; the next call tries again
		}
	}

	for i := range minSlots + int(largest/slotBytes) {
		name := slotPrefix + strconv.Itoa(i)
		if have[name] {
			continue
		}
		if !canSpareSlot(dir) {
			return nil
		}
		if err := addSlot(dir, name); err != nil {
			return err
		}
	}

	return nil
}

func isSlot(entry fs.DirEntry) bool {
	return entry.Type().IsRegular() && strings.HasPrefix(entry.Name(), slotPrefix)
}

// canSpareSlot reports whether the disk can spare a slot.
func canSpareSlot(dir string) bool {
	disk, err := diskspace.Of(dir)
	return err == nil && !disk.FreeBytesBelow(minFreeBytes) && !disk.FreeInodesBelow(minFreeInodes)
}

func addSlot(dir, name string) error {
	filler := make([]byte, slotBytes)
	rand.Read(filler) // zeros take no space on a file system that compresses
	unfinished := filepath.Join(dir, "new-"+rand.Text())
	err := os.WriteFile(unfinished, filler, 0o600)
	if err == nil {
		err = os.Rename(unfinished, filepath.Join(dir, name))
	}
	if err != nil {
		os.Remove(unfinished)
	}
	return err
}

// WriteFile is durable.WriteFile for a private file in the data directory. It uses the reserve if the disk is full.
func WriteFile(path string, content []byte) error {
	write := func() error { return durable.WriteFile(path, content, 0o600) }
	return retryWithSlots(filepath.Dir(path), write, func(slot string) bool { return writeViaSlot(slot, path, content) == nil })
}

// RetryFreeingSlots calls write(), and deletes a slot and calls it again for as long as it fails for a full disk. It is for
// changes that WriteFile cannot make. Another program can take the space first.
func RetryFreeingSlots(data string, write func() error) error {
	return retryWithSlots(data, write, func(string) bool { return false })
}

// retryWithSlots calls write() until the disk is not full. After each failure, use() gets a slot, and reports whether it
// has done the job.
func retryWithSlots(data string, write func() error, use func(slot string) bool) error {
	err := write()
	if !wire.IsDiskFull(err) {
		return err
	}

	dir := filepath.Join(data, agentpath.DiskReserveDir)
	entries, _ := os.ReadDir(dir) // without a reserve, the disk is simply full
	for _, entry := range entries {
		own := filepath.Join(dir, "used-"+rand.Text())
		if !isSlot(entry) || !claimSlot(filepath.Join(dir, entry.Name()), own) {
			continue
		}
		if use(own) {
			return nil
		}
		os.Remove(own) // Fill removes it if this fails
		if err = write(); !wire.IsDiskFull(err) {
			return err
		}
	}

	return err
}

// claimSlot renames a slot. If the disk has no room even for the new name, it deletes the slot.
func claimSlot(slot, own string) bool {
	err := os.Rename(slot, own)
	if wire.IsDiskFull(err) {
		err = os.Remove(slot)
	}
	return err == nil
}

// writeViaSlot puts the content into a slot, and gives the slot the target's name.
func writeViaSlot(slot, target string, content []byte) error {
	f, err := os.OpenFile(slot, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	_, err = f.Write(content)
	if err == nil {
		err = f.Truncate(int64(len(content)))
	}

	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}

	return durable.Rename(slot, target)
}
