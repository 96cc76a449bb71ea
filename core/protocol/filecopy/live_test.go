package filecopy

import (
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// changingConn calls change() whenever content with an "x" is on its way.
type changingConn struct {
	net.Conn
	change func()
}

func (c changingConn) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "xxxxxxxx") {
		c.change()
	}
	return c.Conn.Write(p)
}

func TestFileThatGrowsIsCopiedUnlessItIsRewritten(t *testing.T) {
	const size = 64 * BlockSize // more than the connection buffers
	start := strings.Repeat("x", size)
	for name, c := range map[string]struct {
		at     int64
		text   string
		copied bool
	}{
		"appended":             {size, "more", true},
		"rewritten and longer": {0, strings.Repeat("y", size+1), false},
		"overwritten":          {0, "y", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir+"/log", start, 0o600)

			// A coarse clock could give the change the same time as the file.
			if err := os.Chtimes(dir+"/log", time.Time{}, time.Now().Add(-time.Hour)); err != nil {
				t.Fatal(err)
			}

			log, err := os.OpenFile(dir+"/log", os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer log.Close()

			change := sync.OnceFunc(func() { log.WriteAt([]byte(c.text), c.at) })
			o := attempt{from: dir + "/log", to: dir + "/to", meanwhile: change}.run(t)
			got, _ := os.ReadFile(dir + "/to")
			if c.copied && string(got) != start {
				t.Errorf("%d bytes: %+v", len(got), o)
			}
			if !c.copied && (len(o.problems) != 1 || o.problems[0].Code != wire.CodeChanged) {
				t.Errorf("copy: got %+v, want one problem that reports the change", o)
			}
		})
	}
}

func TestInPlaceKeepsTheFiles(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.Mkdir(dir+"/from", 0o700), os.Mkdir(dir+"/to", 0o700)); err != nil {
		t.Fatal(err)
	}

	want := map[string]string{"small": "new", "large": strings.Repeat("n", BlockSize+1), "hole": ""}
	for name, content := range want {
		write(t, dir+"/from/"+name, content, 0o600)
		write(t, dir+"/to/"+name, strings.Repeat("o", 3*BlockSize), 0o600)
		if err := os.Link(dir+"/to/"+name, dir+"/"+name); err != nil {
			t.Fatal(err)
		}
	}

	want["hole"] = string(make([]byte, 2*BlockSize))
	if err := os.Truncate(dir+"/from/hole", 2*BlockSize); err != nil {
		t.Fatal(err)
	}

	for _, from := range []string{"/from", "/to"} { // the second copy is onto itself
		o := attempt{from: dir + from, to: dir + "/to", base: ".", inPlace: true}.run(t)
		for name, content := range want {
			if got, _ := os.ReadFile(dir + "/" + name); string(got) != content {
				t.Errorf("from %s, %s has %d bytes: %+v", from, name, len(got), o)
			}
		}
	}
}

func TestNamesThatDifferInCaseDoNotOverwriteEachOther(t *testing.T) {
	from := t.TempDir()
	if err := errors.Join(os.Mkdir(from+"/readme", 0o700), os.Symlink("x", from+"/ReadMe")); err != nil {
		t.Skipf("the file system ignores case: %v", err)
	}

	write(t, from+"/README", "small", 0o600)
	write(t, from+"/Readme", strings.Repeat("l", MaxSmall+1), 0o600)
	for ignores, refused := range map[bool]int{false: 0, true: 3} {
		to := t.TempDir()
		o := attempt{from: from, to: to, base: ".", ignoresCase: ignores}.run(t)
		if entries, _ := os.ReadDir(to); len(o.problems) != refused || len(entries) != 4-refused {
			t.Errorf("ignoring case %v: %v, %+v", ignores, entries, o)
		}
	}
}
