//go:build !portable

package files

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestConfinedSocketsAndWatchesStayInside(t *testing.T) { // R33
	free, dir := newFiles(t)
	for _, name := range []string{"/site", "/site2"} {
		if err := errors.Join(os.Mkdir(dir+name, 0o700), syscall.Mknod(dir+name+"/s", syscall.S_IFSOCK|0o600, 0)); err != nil {
			t.Fatal(err)
		}
	}

	if err := errors.Join(os.Symlink("../site2", dir+"/site/out"), os.Symlink(".", dir+"/site/in"), os.Symlink(".", dir+"/site/2")); err != nil {
		t.Fatal(err)
	}

	tree, err := Confine(dir + "/site")
	if err != nil {
		t.Fatal(err)
	}
	defer tree.Close()

	f := free.WithTree(tree, dir+"/site")
	for at, want := range map[string]bool{dir + "/site": true, "in": true, "out": false, "../site2": false, dir + "/site2": false} {
		_, release, socketErr := f.ResolveSocketForDial(at + "/s")
		if socketErr == nil {
			release()
		}
		target, watchErr := f.OpenForWatch(at)
		if watchErr == nil {
			target.Dir.Close()
		}
		if (socketErr == nil) != want || (watchErr == nil) != want {
			t.Errorf("%s: got %v for the socket, %v for the watch; want allowed %t", at, socketErr, watchErr, want)
		}
	}

	if _, _, err := f.ResolveSocketForDial("in"); code(err) != wire.CodeNotAFile {
		t.Errorf("directory as socket: got %v", err)
	}
}

func TestConfinedStatFollowsNoLinkOut(t *testing.T) { // R33
	_, dir := newFiles(t)
	if err := errors.Join(os.Mkdir(dir+"/site", 0o700), os.Symlink("..", dir+"/site/out"), os.Symlink(".", dir+"/site/in")); err != nil {
		t.Fatal(err)
	}

	tree, err := Confine(dir + "/site")
	if err != nil {
		t.Fatal(err)
	}
	defer tree.Close()

	for name, want := range map[string]bool{"in": true, "out": false} {
		if _, err := tree.Stat(dir + "/site/" + name); (err == nil) != want {
			t.Errorf("%s: got the error %v, want allowed = %t", name, err, want)
		}
	}
}
