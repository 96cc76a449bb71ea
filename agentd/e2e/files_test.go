//go:build integration

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}
	return string(b)
}

func TestFileCommands(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	dir := m.root + "/files"
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	front := func(stdin string, args ...string) (string, string, int) {
		t.Helper()
		return m.fleet(stdin, append([]string{"file"}, args...)...)
	}

	for _, x := range []struct {
		name   string
		stdin  string
		args   string
		out    string
		errOut string // expected part of standard error
		exit   int
	}{
		{name: "new", stdin: "one\n", args: "write box:DIR/a"},
		{name: "cat", args: "cat box:DIR/a", out: "one\n"},
		{name: "part", args: "cat box:DIR/a --from 1 --bytes 2", out: "ne"},
		{name: "rest", args: "cat box:DIR/a --from 2", out: "e\n"},
		{name: "at the end", args: "cat box:DIR/a --from 4", out: ""},
		{name: "past the end", args: "cat box:DIR/a --from 5", errOut: "invalid range for a file of 4 bytes", exit: 2},
		{name: "no bytes", args: "cat box:DIR/a --bytes 0", out: ""},
		{name: "exists", stdin: "two\n", args: "write box:DIR/a --on-conflict fail", errOut: "already exists", exit: 9},
		{name: "unknown policy", stdin: "two\n", args: "write box:DIR/a --on-conflict keep", errOut: "--on-conflict must be one of", exit: 2},
		{name: "mode", stdin: "two\n", args: "write box:DIR/a --mode 0600 --on-conflict replace"},
		{name: "other ETag", stdin: "3\n", args: "write box:DIR/a --if-match nonsense", errOut: "does not match the given ETag", exit: 9},
		{name: "none", args: "cat box:DIR/none", errOut: "no such file or directory", exit: 5},
		{name: "a directory", args: "cat box:DIR", errOut: "is a directory, not a file", exit: 9},
		{name: "no parent", stdin: "x", args: "write box:DIR/none/a"},
		{name: "in a new parent", args: "cat box:DIR/none/a", out: "x"},
		{name: "rm the new parent", args: "rm box:DIR/none -r"},
		{name: "no colon", args: "ls box", errOut: `"box" is not MACHINE:PATH`, exit: 2},
		{name: "no path", args: "rm box: -r", errOut: "PATH is missing", exit: 2},
		{name: "json", stdin: `{"a":1}`, args: "write box:DIR/j --on-conflict merge-json"},
		{name: "more json", stdin: `{"b":2}`, args: "write box:DIR/j --on-conflict merge-json"},
		{name: "no json", stdin: `[`, args: "write box:DIR/j --on-conflict merge-json", errOut: "not a JSON object", exit: 2},
		{name: "merged", args: "cat box:DIR/j", out: "{\n  \"a\": 1,\n  \"b\": 2\n}\n"},
		{name: "remove", args: "rm box:DIR/a"},
		{name: "removed", args: "rm box:DIR/a", errOut: "no such file", exit: 5},
	} {
		out, errOut, exit := front(x.stdin, strings.Fields(strings.ReplaceAll(x.args, "DIR", dir))...)
		if out != x.out || exit != x.exit || !strings.Contains(errOut, x.errOut) || x.errOut == "" && errOut != "" {
			t.Errorf("%s: exit %d, stdout %q, stderr %q", x.name, exit, out, errOut)
		}
	}

	// File names can contain any bytes, and control characters are not printed to a terminal.
	for _, name := range []string{"plain", "new\nline", "\xff", "esc\x1b[31m"} {
		if err := os.WriteFile(dir+"/"+name, []byte(name), 0o640); err != nil {
			t.Fatal(err)
		}
		if out, errOut, exit := front("", "cat", "box:"+dir+"/"+name); out != name || exit != 0 {
			t.Errorf("%q: %q, %q, exit %d", name, out, errOut, exit)
		}
	}

	out, _, exit := front("", "ls", "box:"+dir)
	if exit != 0 || strings.Contains(out, "\x1b") || strings.Count(out, "\n") != 6 {
		t.Errorf("exit %d: %q", exit, out)
	}

	out, _, _ = front("", "ls", "box:"+dir, "--json")
	var list wire.DirListing
	if err := json.Unmarshal([]byte(out), &list); err != nil || list.Schema != wire.SchemaFiles || len(list.Files) != 5 || list.Machine != "m_x" {
		t.Errorf("file listing: got error %v, list %+v; want 5 files of machine m_x", err, list)
	}

	names := map[wire.Bytes]string{}
	for _, f := range list.Files {
		names[f.Name] = f.Mode
	}

	if names["\xff"] != "0640" || names["new\nline"] != "0640" {
		t.Errorf("file modes: got %q, want 0640 for both unusual names", names)
	}
	if out, errOut, exit := front("", "ls", "box:"+dir+"/j", "--json"); exit != 0 || !strings.Contains(out, `"type": "file"`) {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}
}

// A large directory is listed completely, and the agent's memory does not grow with it.
func TestListLargeDirectory(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	dir := m.root + "/many"
	os.Mkdir(dir, 0o700)

	const n = 30_000
	for i := range n {
		f, err := os.Create(fmt.Sprintf("%s/%06d", dir, i))
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	}

	seen := map[wire.Bytes]bool{}
	if err := m.client().ListDir(ctx(t), dir, func(i wire.FileInfo) error { seen[i.Name] = true; return nil }); err != nil || len(seen) != n {
		t.Errorf("%d of %d entries, %v", len(seen), n, err)
	}

	if rss := statusKiB(t, m.cmd.Process.Pid, "VmHWM"); rss > 64<<10 {
		t.Errorf("the agent uses %.0f KiB", rss)
	}

	out, errOut, exit := m.fleet("", "file", "ls", "box:"+dir)
	if lines := strings.Count(out, "\n"); exit != 0 || lines != n+2 { // n files and 2 header lines
		t.Errorf("exit %d, %d lines: %s", exit, lines, errOut)
	}
}

func TestReadContinuesAfterLostConnections(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	content := make([]byte, 3<<20+17)
	rand.Read(content)

	file := m.root + "/large"
	if err := os.WriteFile(file, content, 0o600); err != nil {
		t.Fatal(err)
	}

	d := &cuttingDialer{machine: m, cuts: []int64{10, 400, 5000, 900_000, 1_000_000, 1}}
	c := agentclient.New(d)
	defer c.Close()

	var out bytes.Buffer
	if _, err := c.ReadFile(ctx(t), file, 5, -1, &out); err != nil || !bytes.Equal(out.Bytes(), content[5:]) {
		t.Fatalf("%v: %d bytes of %d", err, out.Len(), len(content)-5)
	}
	if len(d.cuts) != 0 {
		t.Errorf("%d connections were not cut", len(d.cuts))
	}

	// If the file changes while the connection is lost, the read fails instead of continuing.
	d.cuts = []int64{900_000}
	_, err := c.ReadFile(ctx(t), file, 0, -1, writerFunc(func(p []byte) (int, error) {
		return len(p), os.WriteFile(file, []byte("another"), 0o600)
	}))
	if f := fault.Of(err); f.Code != wire.CodeChanged {
		t.Errorf("ReadFile: got %v, want code wire.CodeChanged", err)
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }

// If a write is interrupted in any way, the file keeps its old content.
func TestInterruptedWriteKeepsOldFile(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	file := m.root + "/config"
	if err := os.WriteFile(file, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}

	c := m.client()
	broken := errors.New("input failed")
	if _, err := c.WriteFile(ctx(t), file, agentclient.WriteOptions{}, io.MultiReader(strings.NewReader(strings.Repeat("new", 100_000)),
		readerFunc(func([]byte) (int, error) { return 0, broken }))); !errors.Is(err, broken) {
		t.Errorf("WriteFile: got %v, want error %v", err, broken)
	}

	m.waitFor("the temporary file to be removed", func() bool { l, _ := filepath.Glob(m.root + "/.fleet-tmp-*"); return len(l) == 0 })
	if got := read(t, file); got != "old" {
		t.Errorf(`read(file): got %.20q, want "old"`, got)
	}

	half := make(chan struct{})
	sent := false
	_, err := c.WriteFile(ctx(t), file, agentclient.WriteOptions{}, readerFunc(func(p []byte) (int, error) {
		if sent {
			m.kill() // after half of the content was sent
			close(half)
			return 0, io.EOF
		}
		sent = true
		return copy(p, strings.Repeat("new", 1000)), nil
	}))

	<-half
	if err == nil {
		t.Error("a write succeeded although the agent was killed")
	}

	if got := read(t, file); got != "old" {
		t.Errorf(`read(file): got %.20q, want "old"`, got)
	}

	m.start()
	if _, err := c.WriteFile(ctx(t), file, agentclient.WriteOptions{}, strings.NewReader("new")); err != nil {
		t.Error(err)
	}

	if got := read(t, file); got != "new" {
		t.Errorf(`read(file): got %.20q, want "new"`, got)
	}
}

type readerFunc func([]byte) (int, error)

func (r readerFunc) Read(p []byte) (int, error) { return r(p) }

// For files in /proc and /sys, the system reports a size that differs from the length of their
// content.
func TestReadSystemFiles(t *testing.T) {
	tier.NeedLinux(t)
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	for _, name := range []string{"/proc/version", "/sys/kernel/mm/transparent_hugepage/enabled"} {
		want, err := os.ReadFile(name)
		if err != nil {
			continue // some systems do not have this file
		}
		if out, errOut, exit := m.fleet("", "file", "cat", "box:"+name); exit != 0 || out != string(want) {
			t.Errorf("%s: exit %d, %q, %s", name, exit, out, errOut)
		}
	}
}
