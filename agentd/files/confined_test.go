package files

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// readOnlyTree deletes nothing, so that the test does no harm if Remove wrongly accepts the home directory.
type readOnlyTree struct{ Unconfined }

func (readOnlyTree) Remove(string) error { return errors.New("removed") }

func TestRemoveRefusesHomeAndItsParents(t *testing.T) {
	f, dir := newFiles(t)
	os.MkdirAll(dir+"/a/b", 0o755)
	writeFile(t, dir+"/a/b/c", "x", 0o644)
	os.Symlink(dir+"/a", dir+"/link")

	readOnly := &Files{Tree: readOnlyTree{}, Home: dir}
	for p, want := range map[string]string{"": wire.CodeForbidden, "~": wire.CodeForbidden, "/": wire.CodeForbidden, filepath.Dir(dir): wire.CodeForbidden,
		"a/../../" + filepath.Base(dir): wire.CodeForbidden, "a/.": wire.CodeBadRequest, "none": wire.CodeNotFound} {
		if err := readOnly.Remove(p, "", true); code(err) != want {
			t.Errorf("%q: %v, want %s", p, err, want)
		}
	}

	if err := f.Remove("a", "", false); code(err) != wire.CodeNotEmpty {
		t.Errorf(`Remove("a", "", false): got %v, want code wire.CodeNotEmpty`, err)
	}
	if err := f.Remove("link", "", true); err != nil {
		t.Error(err)
	}

	checkContent(t, dir+"/a/b/c", "x")
	if err := f.Remove("a/", "", true); err != nil {
		t.Error(err)
	}
	checkEntries(t, dir)
}

// No path leads out of an os.Root, even if another process replaces directories with
// symlinks.
func TestFilesStayInsideRoot(t *testing.T) { // R33
	outside := t.TempDir()
	writeFile(t, outside+"/secret", "secret", 0o644)
	dir := t.TempDir()
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()

	f := &Files{Tree: root, Home: "."}
	os.Symlink(outside, dir+"/out")
	os.Symlink(outside+"/secret", dir+"/file")
	os.Symlink("../"+filepath.Base(outside)+"/secret", dir+"/up")
	paths := []string{"out/secret", "file", "up", "../" + filepath.Base(outside) + "/secret", outside + "/secret", "a/../../x"}

	try := func() {
		for _, p := range paths {
			if file, _, err := f.Open(p); err == nil {
				file.Close()
				t.Errorf("%s was read", p)
			}
			if _, err := f.Write(content(p, "owned")); err == nil {
				t.Errorf("%s was written", p)
			}
			f.Remove(p, "", true) // removing a symlink itself is allowed
		}

		checkContent(t, outside+"/secret", "secret")
		checkEntries(t, outside, "secret")
	}

	try()
	// Replace a directory with a symlink to the outside and back, again and again.
	os.Mkdir(dir+"/real", 0o755)
	writeFile(t, dir+"/real/secret", "inside", 0o644)
	stop := make(chan struct{})
	var wg sync.WaitGroup

	wg.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			os.Symlink(outside, dir+"/tmp")
			os.Rename(dir+"/tmp", dir+"/swap")
			os.Remove(dir + "/swap")
			os.Rename(dir+"/real", dir+"/swap")
			os.Rename(dir+"/swap", dir+"/real")
		}
	})

	inside, refused := 0, 0
	for n, deadline := 0, time.Now().Add(time.Minute); n < 2000 || inside == 0 || refused == 0; n++ {
		if time.Now().After(deadline) {
			t.Fatalf("the race never happened: %d reads succeeded, %d were refused", inside, refused)
		}

		file, _, err := f.Open("swap/secret")
		switch {
		case err == nil:
			b, _ := io.ReadAll(file)
			file.Close()
			if string(b) == "secret" {
				t.Fatal("a file outside the root was read")
			}
			inside++
		case code(err) != wire.CodeNotFound:
			refused++
		}

		f.Write(content("swap/new", "x"))
	}

	close(stop)
	wg.Wait()
	checkContent(t, outside+"/secret", "secret")
	checkEntries(t, outside, "secret")
}

// Another process can replace the directory with a FIFO while Confine opens it. Confine must not block then.
func TestConfineDoesNotBlockOnFIFO(t *testing.T) { // R33
	dir := t.TempDir()
	if err := errors.Join(os.Mkdir(dir+"/real", 0o700), syscall.Mkfifo(dir+"/fifo", 0o600)); err != nil {
		t.Fatal(err)
	}

	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			for _, is := range []string{"real", "fifo"} {
				os.Rename(dir+"/"+is, dir+"/root")
				os.Rename(dir+"/root", dir+"/"+is)
			}
		}
	})

	done := make(chan int)
	go func() { // this goroutine blocks forever if Confine opens the FIFO
		opened := 0
		for n := 0; n < 50_000 || opened == 0; n++ {
			if c, err := Confine(dir + "/root"); err == nil {
				opened++
				c.Close()
			}
		}
		done <- opened
	}()

	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("Confine is blocked by a FIFO")
	}

	close(stop)
	wg.Wait()
}

// When Remove checks whether a path is the home directory, it must resolve a symlink before it applies a following
// "..", as the kernel does.
func TestRemoveThroughSymlinkKeepsHome(t *testing.T) {
	f, dir := newFiles(t)
	if err := os.Mkdir(dir+"/x", 0o700); err != nil {
		t.Fatal(err)
	}

	f.Home = dir + "/home"
	if err := os.Mkdir(f.Home, 0o700); err != nil {
		t.Fatal(err)
	}

	writeFile(t, f.Home+"/kept", "x", 0o600)
	elsewhere := t.TempDir()
	if err := os.Symlink(dir+"/x", elsewhere+"/link"); err != nil {
		t.Fatal(err)
	}

	if err := f.Remove(elsewhere+"/link/../home", "", true); err == nil {
		t.Error("the home directory was removed")
	}
	checkContent(t, f.Home+"/kept", "x")
}
