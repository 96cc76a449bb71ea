//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Layout says how the directories that an installation writes to are spread over ext4 file systems. These file systems
// lose in a power cut whatever was not flushed.
type Layout string

// Values of Layout. A test of flushes needs both: one file system hides a missing flush, because any later fsync
// commits its whole journal.
const (
	OneDisk       Layout = "one-disk"       // /home, /etc and /var share a file system
	SeparateDisks Layout = "separate-disks" // each of them has its own
)

// volatileDirs lists the directories that a Layout puts on ext4, grouped by their top directory.
var volatileDirs = [][]string{
	{"home"},
	{"etc/systemd"},
	{"var/lib/systemd", "var/lib/fleet-agent", "var/spool/cron"},
}

const (
	// imageBytes is the size of an image. The file is sparse.
	imageBytes = 2 << 30
	// loopMajor is the major number of loop devices; see devices.txt of Linux.
	loopMajor = 7
	// ext4Shutdown is EXT4_IOC_SHUTDOWN, and noLogFlush is EXT4_GOING_FLAGS_NOLOGFLUSH. Together they stop a file
	// system without writing its data or its journal.
	ext4Shutdown = 0x8004587D
	noLogFlush   = 2
)

// NeedPowerCuts is like Need, for a test whose hosts have a Layout, or that uses a Disk. These also need loop devices
// and ext4.
func NeedPowerCuts(t TB) {
	t.Helper()
	Need(t)
	if err := canMountImages(); err != nil {
		skipOrFail(t, fmt.Errorf("power cuts need loop devices and ext4: %w", err))
	}
}

// canMountImages creates and mounts a small image, in a mount namespace that ends at once.
func canMountImages() error {
	dir, err := os.MkdirTemp("", "fleet-lab-loop")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	const script = `PATH=$PATH:/usr/sbin:/sbin; cd "$1" && e2fsck -V && mkfs.ext4 -q image 4M && mkdir mount && mount -o loop image mount`
	return run(context.Background(), "", "unshare", "--mount", "sh", "-c", script, "sh", dir)
}

// image is an ext4 file system in a file. Its directories are bound into a host's root.
type image struct {
	file  string
	mount string
	root  string   // the host's root
	dirs  []string // relative to both mount and root
}

// Disk is an ext4 file system for a program that runs outside the hosts, such as the plane.
type Disk struct{ image image }

// Disk creates an empty disk, which lasts as long as the lab.
func (l *Lab) Disk(ctx context.Context, name string) (Disk, error) {
	mount := filepath.Join(l.dir, name+".disk")
	m := image{file: mount + ".ext4", mount: mount}
	return Disk{m}, m.create(ctx)
}

// Dir returns the mount point.
func (d Disk) Dir() string { return d.image.mount }

// PowerCut drops everything that was not flushed, and mounts the disk again. Kill the programs that use it first.
func (d Disk) PowerCut(ctx context.Context) error {
	if err := d.image.shutDown(); err != nil {
		return fmt.Errorf("cannot cut the power of %s: %w", d.Dir(), err)
	}
	return d.image.reattach(ctx)
}

// makeImages moves the directories of the host's Layout to new images.
func (h *Host) makeImages(ctx context.Context) error {
	var groups [][]string
	switch h.spec.Layout {
	case "":
	case SeparateDisks:
		groups = volatileDirs
	case OneDisk:
		groups = make([][]string, 1)
		for _, dirs := range volatileDirs {
			groups[0] = append(groups[0], dirs...)
		}
	default:
		return fmt.Errorf("unknown layout %q", h.spec.Layout)
	}

	for i, dirs := range groups {
		mount := fmt.Sprintf("%s/disk%d", h.dir, i)
		m := image{file: mount + ".ext4", mount: mount, root: h.root(), dirs: dirs}
		if err := m.create(ctx); err != nil {
			return err
		}
		h.images = append(h.images, m)
	}

	return nil
}

// create makes the file system with the present content of its directories, and attaches it.
func (m image) create(ctx context.Context) error {
	content := m.mount + ".content"
	defer os.RemoveAll(content)

	if err := os.Mkdir(content, 0o755); err != nil {
		return err
	}

	for _, dir := range m.dirs {
		from := filepath.Join(m.root, dir)
		to := filepath.Join(content, dir)
		if err := errors.Join(os.MkdirAll(from, 0o755), os.MkdirAll(filepath.Dir(to), 0o755)); err != nil {
			return err
		}
		if err := run(ctx, "", "cp", "-a", from, to); err != nil {
			return err
		}
	}

	size := fmt.Sprintf("%dk", imageBytes>>10)
	if err := run(ctx, "", "mkfs.ext4", "-q", "-J", "size=8", "-N", "8192", "-E", "lazy_journal_init=1", "-d", content, m.file, size); err != nil {
		return err
	}

	if err := os.Mkdir(m.mount, 0o755); err != nil {
		return err
	}

	return m.attach(ctx)
}

// attach mounts the image and binds its directories. The loop device is freed with the last mount. The long interval
// between commits keeps the timer of the journal from hiding a missing flush.
func (m image) attach(ctx context.Context) error {
	if err := run(ctx, "", "mount", "-t", "ext4", "-o", "loop,commit=600,noinit_itable", m.file, m.mount); err != nil {
		return err
	}
	for _, dir := range m.dirs {
		if err := unix.Mount(filepath.Join(m.mount, dir), filepath.Join(m.root, dir), "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("cannot bind /%s: %w", dir, err)
		}
	}
	return nil
}

// cutImages drops everything that the host has not flushed. It stops all file systems before it touches any of them
// again, so that they fail at the same moment.
func (h *Host) cutImages(ctx context.Context) error {
	for _, m := range h.images {
		if err := m.shutDown(); err != nil {
			return fmt.Errorf("cannot cut the power of %s: %w", m.mount, err)
		}
	}
	for _, m := range h.images {
		if err := m.reattach(ctx); err != nil {
			return fmt.Errorf("cannot mount %s after the power cut: %w", m.mount, err)
		}
	}
	return nil
}

// shutDown stops the file system. The same ioctl would stop the disk of this machine, so it goes only to a descriptor
// that requireOwn has accepted.
func (m image) shutDown() error {
	dir, err := os.Open(m.mount)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := m.requireOwn(dir); err != nil {
		return err
	}
	return unix.IoctlSetPointerInt(int(dir.Fd()), ext4Shutdown, noLogFlush)
}

// requireOwn returns an error unless the device of the descriptor is a loop device that is backed by the image.
func (m image) requireOwn(f *os.File) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if unix.Major(st.Dev) != loopMajor {
		return fmt.Errorf("%s is not on a loop device", f.Name())
	}

	line, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/loop/backing_file", loopMajor, unix.Minor(st.Dev)))
	if err != nil {
		return err
	}

	backing := strings.TrimSuffix(string(line), "\n")
	if backing != m.file {
		return fmt.Errorf("the loop device of %s is backed by %s, not by %s", f.Name(), backing, m.file)
	}

	return nil
}

// reattach checks and mounts a stopped file system, as a boot does. It continues with a copy of the image, because
// another mount namespace can keep the stopped file system and its loop device alive.
func (m image) reattach(ctx context.Context) error {
	if err := run(ctx, "", "cp", "--sparse=always", m.file, m.file+".cut"); err != nil {
		return err
	}

	for _, dir := range m.dirs {
		if err := unix.Unmount(filepath.Join(m.root, dir), unix.MNT_DETACH); err != nil {
			return fmt.Errorf("cannot unmount /%s: %w", dir, err)
		}
	}

	if err := unix.Unmount(m.mount, unix.MNT_DETACH); err != nil {
		return err
	}
	if err := os.Rename(m.file+".cut", m.file); err != nil {
		return err
	}

	err := run(ctx, "", "e2fsck", "-p", m.file)
	exit, ok := errors.AsType[*exec.ExitError](err)
	repaired := ok && exit.ExitCode() == 1
	if err != nil && !repaired {
		return err
	}

	return m.attach(ctx)
}
