package filecopy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"
)

// pair returns the two ends of a connection.
func pair(t testing.TB) (net.Conn, net.Conn) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}

	var ends [2]net.Conn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "pair")
		if ends[i], err = net.FileConn(f); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	t.Cleanup(func() { ends[0].Close(); ends[1].Close() })
	return ends[0], ends[1]
}

// outcome holds the results of both sides of a copy.
type outcome struct {
	result   Result
	sent     error
	received error
	problems []Problem // reported by the receiver
}

// attempt describes one attempt to copy, with the sender and the receiver in this process.
type attempt struct {
	from, to, base string
	as             string
	again, plain   bool
	cut            int64 // the sender's connections break after this many bytes in total; 0: they do not break
	inPlace        bool
	umask          *fs.FileMode
	anyTime        bool
	lookahead      int
	unwritten      int64  // the receiver is told that this many bytes are waiting for the disk
	ignoresCase    bool   // the receiver is told that its file system ignores case
	meanwhile      func() // see changingConn
}

func (a attempt) run(t testing.TB) (o outcome) {
	t.Helper()
	src, err := OpenSource(LocalFS{}, a.from, !a.plain)
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()

	dst, err := OpenDestination(LocalFS{}, a.to, a.base, a.as)
	if err != nil {
		t.Fatal(err)
	}
	defer dst.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	left := &atomic.Int64{}
	left.Store(a.cut)
	ends := func() (net.Conn, net.Conn) {
		x, y := pair(t)
		if a.cut > 0 {
			x = &cutConn{x, left}
		}
		if a.meanwhile != nil {
			x = changingConn{x, a.meanwhile}
		}
		return x, y
	}

	x, y := ends()
	var mu sync.Mutex
	s := NewSender(ctx, x, src, SendOptions{SkipExisting: a.again, SendSampleHashes: a.anyTime, MaxQueuedTasks: a.lookahead})

	r := NewReceiver(ctx, y, dst, ReceiveOptions{
		Recursive:        !a.plain,
		IsResumed:        a.again,
		InPlace:          a.inPlace,
		Umask:            a.umask,
		SkipIgnoresMtime: a.anyTime,
		OnProblem: func(p Problem) {
			mu.Lock()
			defer mu.Unlock()
			o.problems = append(o.problems, p)
		},
	})

	r.checkpointer.unwrittenBytes = func(fileSystemSet) int64 { return a.unwritten }
	if a.ignoresCase {
		r.caseGuard.ignoresCase = func(*os.File) bool { return true }
	}

	var wg sync.WaitGroup
	wg.Go(func() { _, o.sent = s.Run() })
	o.result, o.received = r.Run()
	wg.Wait()
	return o
}

// cutConn is a connection that breaks after a limited number of bytes. Several connections can
// share one limit.
type cutConn struct {
	net.Conn
	left *atomic.Int64
}

func (c *cutConn) Write(p []byte) (int, error) {
	left := c.left.Add(-int64(len(p)))
	if left >= 0 {
		return c.Conn.Write(p)
	}
	n := 0
	if some := left + int64(len(p)); some > 0 {
		n, _ = c.Conn.Write(p[:some])
	}
	c.Conn.Close()
	return n, errors.New("cut")
}

// entry describes one file, link or directory of a tree.
type entry struct {
	mode    fs.FileMode
	mtime   int64
	content string // the target, for a symbolic link
}

// readTree returns everything below root. The keys are paths relative to root.
func readTree(t testing.TB, root string) map[string]entry {
	t.Helper()
	all := map[string]entry{}
	var walk func(dir, at string)

	walk = func(dir, at string) {
		list, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}

		for _, d := range list {
			p := dir + "/" + d.Name()
			st, err := os.Lstat(p)
			if err != nil {
				t.Fatal(err)
			}

			e := entry{mode: st.Mode(), mtime: st.ModTime().UnixNano()}
			switch {
			case st.Mode().IsRegular():
				b, err := os.ReadFile(p)
				if err != nil {
					t.Fatal(err)
				}
				e.content = string(b)
			case st.Mode()&fs.ModeSymlink != 0:
				e.content, _ = os.Readlink(p)
			case st.IsDir():
				walk(p, at+"/"+d.Name())
			}

			all[at+"/"+d.Name()] = e
		}
	}

	walk(root, "")
	return all
}

// difference returns the first difference between two trees.
func difference(t testing.TB, from, to string) string {
	t.Helper()
	a, b := readTree(t, from), readTree(t, to)
	for p, e := range a {
		if got, ok := b[p]; !ok {
			return fmt.Sprintf("%q is missing", p)
		} else if got != e {
			return fmt.Sprintf("%q is %v, %d, %d bytes, not %v, %d, %d bytes", p, got.mode, got.mtime, len(got.content), e.mode, e.mtime, len(e.content))
		}
	}

	for p := range b {
		if _, ok := a[p]; !ok {
			return fmt.Sprintf("%q is there and should not be", p)
		}
	}

	return ""
}

// grow fills a directory with random files, symbolic links and directories.
func grow(t *rapid.T, dir string, depth int) {
	names := rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) string {
		b := rapid.SliceOfN(rapid.Byte(), 1, 20).Draw(t, "name")
		for i, c := range b {
			if c == 0 || c == '/' {
				b[i] = '\n'
			}
		}
		if s := string(b); s != "." && s != ".." {
			return s
		}
		return "dots"
	}), 0, 6, rapid.ID[string]).Draw(t, "names")

	for _, n := range names {
		p := dir + "/" + n
		mode := fs.FileMode(rapid.IntRange(0, 0o777).Draw(t, "mode")) | 0o400
		mtime := time.Unix(rapid.Int64Range(0, 4e9).Draw(t, "time"), rapid.Int64Range(0, 999_999_999).Draw(t, "ns"))
		switch kind := rapid.IntRange(0, 5).Draw(t, "kind"); {
		case kind == 0 && depth > 0:
			must(t, os.Mkdir(p, 0o700))
			grow(t, p, depth-1)
			must(t, os.Chmod(p, mode|0o500))
		case kind == 1:
			must(t, os.Symlink(rapid.StringMatching(`(\.\./)?[a-z/]{1,10}`).Draw(t, "target"), p))
			ts := []unix.Timespec{unix.NsecToTimespec(mtime.UnixNano()), unix.NsecToTimespec(mtime.UnixNano())}
			must(t, unix.UtimesNanoAt(unix.AT_FDCWD, p, ts, unix.AT_SYMLINK_NOFOLLOW))
			continue
		case kind == 2: // a file with holes
			f, err := os.Create(p)
			must(t, err)
			for range rapid.IntRange(0, 3).Draw(t, "pieces") {
				_, err := f.WriteAt(noise(t), rapid.Int64Range(0, 3<<20).Draw(t, "at"))
				must(t, err)
			}
			must(t, errors.Join(f.Truncate(rapid.Int64Range(0, 4<<20).Draw(t, "size")), f.Close(), os.Chmod(p, mode)))
		default:
			must(t, errors.Join(os.WriteFile(p, noise(t), 0o600), os.Chmod(p, mode)))
		}

		must(t, os.Chtimes(p, time.Time{}, mtime))
	}
}

func noise(t *rapid.T) []byte {
	size := rapid.OneOf(rapid.IntRange(0, 10), rapid.IntRange(0, 3*BlockSize),
		rapid.Just(MaxSmall), rapid.Just(MaxSmall+1), rapid.Just(BlockSize)).Draw(t, "size")
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(size)}).Read(b)
	return b
}

func must(t *rapid.T, err error) {
	if err != nil {
		t.Fatal(err)
	}
}

func scratch(t *rapid.T) (dir string, clean func()) {
	dir, err := os.MkdirTemp("", "tree")
	must(t, err)
	return dir, func() {
		filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				os.Chmod(p, 0o700)
			}
			return nil
		})
		os.RemoveAll(dir)
	}
}

func write(t testing.TB, path, content string, mode fs.FileMode) {
	t.Helper()
	if err := errors.Join(os.WriteFile(path, []byte(content), 0o600), os.Chmod(path, mode)); err != nil {
		t.Fatal(err)
	}
}
