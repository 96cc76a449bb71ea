//go:build !portable

package filecopy

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// groupOnlyACL is user::rwx,group::r-x,other::---, as the kernel stores it.
const groupOnlyACL = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x04\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func TestNewEntriesFollowUmaskOrDefaultACL(t *testing.T) {
	for _, c := range []struct {
		name   string
		umask  *fs.FileMode
		aclDir string // the existing directory that has groupOnlyACL
		want   fs.FileMode
	}{
		{name: "exact", want: 0o777},
		{name: "umask", umask: new(fs.FileMode(0o027)), want: 0o750},
		{name: "private umask", umask: new(fs.FileMode(0o077)), want: 0o700},
		{name: "stricter ACL", umask: new(fs.FileMode(0o002)), aclDir: ".", want: 0o750},
		{name: "wider ACL", umask: new(fs.FileMode(0o077)), aclDir: ".", want: 0o750},
		{name: "ACL below the destination", umask: new(fs.FileMode(0o002)), aclDir: "tree", want: 0o750},
		{name: "exact despite an ACL", aclDir: ".", want: 0o777},
	} {
		t.Run(c.name, func(t *testing.T) {
			from, to := t.TempDir(), t.TempDir()
			if err := os.Mkdir(from+"/sub", 0o700); err != nil {
				t.Fatal(err)
			}
			write(t, from+"/sub/small", "x", 0o777)
			write(t, from+"/sub/large", strings.Repeat("x", MaxSmall+1), 0o777)
			if err := errors.Join(os.Chmod(from+"/sub", 0o777), os.MkdirAll(filepath.Join(to, c.aclDir), 0o700)); err != nil {
				t.Fatal(err)
			}
			if c.aclDir != "" {
				if err := unix.Setxattr(filepath.Join(to, c.aclDir), "system.posix_acl_default", []byte(groupOnlyACL), 0); err != nil {
					t.Skipf("the file system has no ACLs: %v", err)
				}
			}

			if o := (attempt{from: from, to: to, base: "tree", umask: c.umask}).run(t); o.received != nil || o.problems != nil {
				t.Fatalf("the copy failed: %+v", o)
			}

			for _, name := range []string{"sub", "sub/small", "sub/large"} {
				if st, err := os.Stat(to + "/tree/" + name); err != nil {
					t.Error(err)
				} else if st.Mode().Perm() != c.want {
					t.Errorf("%s: got mode %04o, want %04o", name, st.Mode().Perm(), c.want)
				}
			}
		})
	}
}
