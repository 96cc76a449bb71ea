package durable

import "io/fs"

// MkdirKeepingSetgid calls mkdir to create a directory that should have the permissions perm. The caller then sets them if
// they differ.
//
// Normally the directory starts with 0700. Below a setgid directory, it gets perm immediately, whatever the umask: chmod(2)
// drops the inherited bit unless the account is in the group, and later files would get the wrong group.
func MkdirKeepingSetgid(belowSetgid bool, perm fs.FileMode, mkdir func(fs.FileMode) error) (err error) {
	if belowSetgid && withoutUmask(func() { err = mkdir(perm) }) {
		return err
	}
	return mkdir(0o700)
}
