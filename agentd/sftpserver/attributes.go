package sftpserver

import (
	"io/fs"
	"os"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/durable"
)

// changeable is an open file, a namedFile or a link.
type changeable interface {
	Truncate(size int64) error
	Chmod(mode fs.FileMode) error
	Chown(uid, gid int) error
	setTimes(times []unix.Timeval) error
}

func (f *file) setTimes(times []unix.Timeval) error { return unix.Futimes(int(f.Fd()), times) }

type namedFile string

func (f namedFile) Truncate(size int64) error           { return os.Truncate(string(f), size) }
func (f namedFile) Chmod(mode fs.FileMode) error        { return os.Chmod(string(f), mode) }
func (f namedFile) Chown(uid, gid int) error            { return os.Chown(string(f), uid, gid) }
func (f namedFile) setTimes(times []unix.Timeval) error { return unix.Utimes(string(f), times) }

// link is the path of a symbolic link, whose target must not change.
type link string

// withoutFollowing returns a link only for a symbolic link, because older kernels can change no mode without following one.
func withoutFollowing(path string) changeable {
	if _, err := os.Readlink(path); err == nil {
		return link(path)
	}
	return namedFile(path)
}

func (link) Truncate(int64) error                  { return unix.EINVAL }
func (l link) Chown(uid, gid int) error            { return os.Lchown(string(l), uid, gid) }
func (l link) setTimes(times []unix.Timeval) error { return unix.Lutimes(string(l), times) }

func (l link) Chmod(mode fs.FileMode) error {
	return unix.Fchmodat(unix.AT_FDCWD, string(l), durable.UnixPermissions(mode), unix.AT_SYMLINK_NOFOLLOW)
}

// setAttributes tries every change, and returns the last failure. A client that may not change the mode still gets its times.
func setAttributes(r *sftp.Request, f changeable) (failure error) {
	has, a := r.AttrFlags(), r.Attributes()
	if a == nil {
		return sftp.ErrSSHFxBadMessage
	}

	record := func(err error) {
		if err != nil {
			failure = err
		}
	}
	seconds := func(n uint32) unix.Timeval { return unix.NsecToTimeval(int64(n) * int64(time.Second)) }

	if has.Size {
		record(f.Truncate(int64(a.Size)))
	}
	if has.Permissions {
		record(f.Chmod(durable.FileMode(a.Mode)))
	}
	if has.Acmodtime {
		record(f.setTimes([]unix.Timeval{seconds(a.Atime), seconds(a.Mtime)}))
	}
	if has.UidGid {
		record(f.Chown(int(int32(a.UID)), int(int32(a.GID))))
	}
	return failure
}
