package filearchive

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// LostProperty is a property of a file that an archive does not keep.
type LostProperty string

// Each LostProperty is a phrase for a warning.
const (
	LosesSpecialModeBits LostProperty = "setuid, setgid and sticky bits are dropped"
	LosesCapabilities    LostProperty = "capabilities are dropped"
	LosesHardLink        LostProperty = "hard links are sent as separate copies"
	LosesLinkTarget      LostProperty = "links that point outside the directory are sent without their targets"
)

// PackEstimate describes what Packer.Add would pack.
type PackEstimate struct {
	ContentBytes int64
	PathsByLoss  map[LostProperty][]string // the paths

	entryCount    int
	seenHardLinks map[[2]uint64]bool // the device and inode of each file with several names
}

// Measure examines these paths, without reading the files. The error wraps ErrTooLarge if they exceed the limits of an archive.
func Measure(paths []string) (PackEstimate, error) {
	s := PackEstimate{PathsByLoss: map[LostProperty][]string{}, seenHardLinks: map[[2]uint64]bool{}}
	for _, path := range paths {
		if err := s.addTree(path); err != nil {
			return PackEstimate{}, fmt.Errorf("%s: %w", path, err)
		}
	}
	return s, nil
}

func (e *PackEstimate) addTree(top string) error {
	root, err := filepath.EvalSymlinks(top)
	if err != nil {
		return err
	}

	return filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}

		e.entryCount++
		if info.Mode().IsRegular() {
			e.ContentBytes += info.Size()
		}
		if e.ContentBytes > MaxBytes || e.entryCount > MaxEntries {
			return ErrTooLarge
		}

		below, _ := filepath.Rel(root, path) // Walk has joined them
		for _, loss := range e.lossesOf(path, below, info) {
			e.PathsByLoss[loss] = append(e.PathsByLoss[loss], filepath.Join(filepath.Base(top), below))
		}

		return nil
	})
}

func (e *PackEstimate) lossesOf(path, below string, info fs.FileInfo) (losses []LostProperty) {
	if info.Mode()&(fs.ModeSetuid|fs.ModeSetgid|fs.ModeSticky) != 0 {
		losses = append(losses, LosesSpecialModeBits)
	}
	if info.Mode().Type() == fs.ModeSymlink && linkEscapesTree(path, below) {
		losses = append(losses, LosesLinkTarget)
	}
	if !info.Mode().IsRegular() {
		return losses
	}

	if size, _ := unix.Lgetxattr(path, "security.capability", nil); size > 0 {
		losses = append(losses, LosesCapabilities)
	}

	if st := info.Sys().(*syscall.Stat_t); st.Nlink > 1 {
		id := [2]uint64{uint64(st.Dev), st.Ino}
		if e.seenHardLinks[id] {
			losses = append(losses, LosesHardLink)
		}
		e.seenHardLinks[id] = true
	}

	return losses
}

func linkEscapesTree(link, below string) bool {
	target, err := os.Readlink(link)
	return err == nil && (strings.HasPrefix(target, "/") || !filepath.IsLocal(filepath.Join(filepath.Dir(below), target)))
}
