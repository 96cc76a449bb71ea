package orderrun

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// FetchFence says from where a limited key may fetch files (R37).
//
// A path is resolved first, and then opened one name at a time without following a symlink. A symlink that appears in between
// therefore leads nowhere. The agent's directories are recognized by their inodes, so a bind mount does not hide them.
type FetchFence struct {
	AllowedBelow []string `json:"below"`
	ExceptDirs   []string `json:"except"` // the agent's directories
}

// FetchFenceFor returns nil for a key that may fetch anything.
func FetchFenceFor(by wire.Signer, agentDirs ...string) *FetchFence {
	if !by.HasAllowlist() {
		return nil
	}
	return &FetchFence{AllowedBelow: by.Limits.FetchDirs, ExceptDirs: agentDirs}
}

// fencedFetch takes the place of plan.FetchPaths, so that an older carrier fetches nothing after a rollback.
type fencedFetch struct {
	FetchFence
	Paths []wire.Exact `json:"paths"`
}

var (
	// errOutsideFence does not tell what exists behind a symlink.
	errOutsideFence = error(outsideFenceError{})
	errAgentFiles   = errors.New("a limited key may not fetch from the agent's directory")
	errSpecialFile  = errors.New("it is neither a regular file nor a directory")
)

// outsideFenceError counts as a missing file, which it often is: a collection skips a temporary file that has vanished.
type outsideFenceError struct{}

func (outsideFenceError) Error() string {
	return "no such file in the directories allowed by --allow-fetch"
}
func (outsideFenceError) Is(target error) bool { return target == fs.ErrNotExist }

// Open opens a regular file or a directory inside the fence.
func (f *FetchFence) Open(path string) (*os.File, error) {
	file, err := f.resolveAndOpen(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return file, nil
}

func (f *FetchFence) resolveAndOpen(path string) (*os.File, error) {
	resolved, err := filepath.EvalSymlinks(filepath.Clean(path))
	if err != nil {
		return nil, errOutsideFence
	}

	for _, dir := range f.AllowedBelow {
		isAbove := func(other string) bool { return other != dir && signerfile.IsAtOrBelow(dir, other) }
		if slices.ContainsFunc(f.AllowedBelow, isAbove) { // it could be a symlink out of the other directory
			continue
		}
		if top, err := resolveTrustedSymlinks(dir); err == nil && signerfile.IsAtOrBelow(resolved, top) {
			return f.openResolved(resolved)
		}
	}

	return nil, errOutsideFence
}

// maxSymlinks is how many symlinks Linux follows in one path.
const maxSymlinks = 40

// resolveTrustedSymlinks resolves an absolute path, but follows only the symlinks of root and of the agent's account.
// Another account could otherwise replace an allowed directory with a symlink to any place.
func resolveTrustedSymlinks(path string) (string, error) {
	resolved, symlinks := "/", 0
	for path != "" {
		name, rest, _ := strings.Cut(path, "/")
		path = rest
		next := filepath.Join(resolved, name)
		info, err := os.Lstat(next)
		if err != nil {
			return "", err
		}

		if info.Mode().Type() != fs.ModeSymlink {
			resolved = next
			continue
		}

		symlinks++
		target, err := readTrustedSymlink(next, info)
		if err != nil || symlinks > maxSymlinks {
			return "", errOutsideFence
		}
		if filepath.IsAbs(target) {
			resolved = "/"
		}

		path = target + "/" + path
	}

	return resolved, nil
}

// readTrustedSymlink also asks who owns the symlink's directory, because that account can exchange the symlink at any time.
func readTrustedSymlink(path string, symlink fs.FileInfo) (string, error) {
	isOwn := func(info fs.FileInfo) bool {
		owner := int(info.Sys().(*syscall.Stat_t).Uid)
		return owner == 0 || owner == os.Geteuid()
	}
	if dir, err := os.Lstat(filepath.Dir(path)); err != nil || !isOwn(dir) || !isOwn(symlink) {
		return "", errOutsideFence
	}
	return os.Readlink(path)
}

// openResolved opens an absolute path that has no symlink.
func (f *FetchFence) openResolved(path string) (*os.File, error) {
	if err := f.checkComponent(os.Lstat(path)); err != nil { // opening a device can have an effect
		return nil, err
	}

	const flags = unix.O_RDONLY | unix.O_NOFOLLOW | unix.O_NONBLOCK | unix.O_NOCTTY | unix.O_CLOEXEC
	file, err := os.OpenFile("/", flags, 0)
	if err != nil {
		return nil, err
	}

	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		mode := flags
		if filepath.Join(file.Name(), name) != path {
			mode |= unix.O_DIRECTORY | searchOnly
		}

		fd, err := unix.Openat(int(file.Fd()), name, mode, 0)
		file.Close()
		if err != nil {
			return nil, err
		}

		file = os.NewFile(uintptr(fd), filepath.Join(file.Name(), name))
		if err := f.checkComponent(file.Stat()); err != nil {
			file.Close()
			return nil, err
		}
	}

	return file, nil
}

// checkComponent judges one step of a path, given the results of a Stat.
func (f *FetchFence) checkComponent(info fs.FileInfo, err error) error {
	if err != nil || info.Mode().IsRegular() {
		return err
	}
	if !info.IsDir() {
		return errSpecialFile
	}

	for _, dir := range f.ExceptDirs {
		if own, err := os.Stat(dir); err == nil && os.SameFile(own, info) {
			return errAgentFiles
		}
	}

	return nil
}
