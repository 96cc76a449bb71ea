//go:build integration

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func TestCopyCommand(t *testing.T) {
	tier.NeedLinux(t)
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	dir := m.root + "/c"

	sh := func(script string) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: sh failed: %v, output %s", script, err, out)
		}
		return string(out)
	}

	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	sh(`mkdir -p src/sub/empty; echo a >src/a; echo b >src/sub/b; chmod 640 src/a; chmod 750 src/sub; ln -s ../a src/sub/l
		head -c 3000000 /dev/urandom >src/large; touch -d '2001-02-03 04:05:06.789' src/sub/b src/sub; mkfifo src/pipe`)
	for _, x := range []struct {
		args string
		errs string
		exit int
		want string
	}{
		{args: "cp DIR/src/a box:DIR/a2", want: "cmp src/a a2"},
		{args: "cp box:DIR/src/large DIR/l2", want: "cmp src/large l2"},
		{args: "cp box:DIR/src/large other:DIR/l3", want: "cmp src/large l3"},
		{args: "cp DIR/src box:DIR/t1", errs: "is a directory", exit: 9},
		{args: "cp -r DIR/src box:DIR/t1", errs: "pipe is a FIFO, which is not copied", exit: 3, want: "rm src/pipe; diff -r --no-dereference src t1"},
		{args: "cp -r box:DIR/src DIR/t1", want: "diff -r --no-dereference src t1/src"},
		{args: "cp -r box:DIR/src/. other:DIR/t2", want: "diff -r --no-dereference src t2"},
		{args: "cp -r --exclude l* --exclude /src/sub/empty/ DIR/src box:DIR/e1", want: `test "$(echo e1/* e1/sub/*)" = 'e1/a e1/sub e1/sub/b'`},
		{args: "cp -r --exclude a --exclude sub/b box:DIR/src/a box:DIR/src/sub DIR/e1/sub", want: `test "$(cd e1/sub; echo * sub/*)" = 'b sub sub/empty sub/l'`},
		{args: "cp --exclude a DIR/src/a box:DIR/e2", errs: "--exclude needs -r", exit: 2},
		{args: "cp box:DIR/none DIR/x", errs: "no such file or directory", exit: 5},
		{args: "cp box:DIR/src/l* DIR", errs: "does not expand patterns on a machine, but rsync does", exit: 5},
		{args: "cp DIR/src/a box,other:/proc/a", errs: "box: /proc/a: no such", exit: 3},
		{args: "cp DIR/none box:DIR/x", errs: "no such file or directory", exit: 1},
		{args: "cp box:DIR/src/a DIR/none/x", errs: "no such file or directory", exit: 1},
		{args: "cp DIR/src/a box:DIR/none/x", errs: "no such file or directory", exit: 5},
		{args: "cp -r box:DIR/src other:DIR/src/sub", errs: "cannot be copied into itself", exit: 9},
		{args: "cp -r box:DIR/src other:DIR/src/new", errs: "cannot be copied into itself", exit: 9},
		{args: "cp DIR/src/a box:/proc/a", errs: "/proc/a", exit: 5},
		{args: "cp a b", errs: "is on a machine", exit: 2},
	} {
		out, errOut, exit := m.fleet("", strings.Fields(strings.ReplaceAll(x.args, "DIR", dir))...)
		if out != "" || exit != x.exit || strings.Count(errOut, x.errs) != 1 || x.errs == "" && errOut != "" {
			t.Errorf("%s: exit %d, stdout %q, stderr %q", x.args, exit, out, errOut)
		}
		if x.want != "" {
			sh(x.want)
		}
	}

	out, _, exit := m.fleet("", "cp", "-r", "--json", "box:"+dir+"/src", dir+"/t3")
	var doc wire.CopyResult
	if err := json.Unmarshal([]byte(out), &doc); err != nil || exit != 0 || doc.Files != 3 ||
		doc.Directories != 3 || doc.Symlinks != 1 || doc.Bytes != 3000004 {
		t.Errorf("exit %d: %v: %s", exit, err, out)
	}
}

// Copies to, from and between machines continue after lost connections, and the result is
// complete.
func TestCopyContinuesAfterLostConnections(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	dir := m.root + "/c"
	if err := os.MkdirAll(dir+"/src/sub", 0o700); err != nil {
		t.Fatal(err)
	}

	large := make([]byte, 9<<20+17)
	rand.Read(large)
	for name, content := range map[string][]byte{"large": large, "sub/large": large[5:]} {
		if err := os.WriteFile(dir+"/src/"+name, content, 0o640); err != nil {
			t.Fatal(err)
		}
	}

	for i := range 300 {
		if err := os.WriteFile(fmt.Sprintf("%s/src/sub/%03d", dir, i), bytes.Repeat([]byte("x"), i), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for _, x := range []struct {
		args string
		kill bool
	}{{args: "DIR/src box:DIR/up"}, {args: "box:DIR/src DIR/down"}, {args: "box:DIR/src other:DIR/over"}, {args: "DIR/src box:DIR/killed", kill: true}} {
		dialer := &breakingDialer{cliTarget: cliTarget{m}, after: []int{3_000_000, 100_000, 6_000_000, 2_000_000, 4_000_000}}
		if x.kill { // kill and restart the agent whenever a connection breaks
			dialer.then = func() { m.kill(); m.start() }
		}

		out, errOut, exit := m.fleetOver(dialer, "", strings.Fields("cp -r --json "+strings.ReplaceAll(x.args, "DIR", dir))...)
		var doc wire.CopyResult
		if err := json.Unmarshal([]byte(out), &doc); err != nil || exit != 0 || doc.Files != 302 || doc.KeptFromResumeBytes == 0 {
			t.Fatalf("%s: exit %d: %v: %s%s", x.args, exit, err, out, errOut)
		}
		if len(dialer.after) != 0 {
			t.Errorf("%s: %d connections did not break", x.args, len(dialer.after))
		}

		to := x.args[strings.LastIndex(x.args, "/")+1:]
		if x.kill { // a killed agent leaves temporary files
			exec.Command("find", dir+"/"+to, "-name", ".fleet-tmp-*", "-delete").Run()
		}

		if diff, err := exec.Command("diff", "-r", dir+"/src", dir+"/"+to).CombinedOutput(); err != nil {
			t.Errorf("%s: diff failed: %v, diff %s", x.args, err, diff)
		}
		if left, _ := exec.Command("find", dir+"/"+to, "-name", ".fleet-tmp-*").Output(); len(left) != 0 {
			t.Errorf("%s: temporary files are left: %s", x.args, left)
		}
	}
}

func TestReconnectedCopyReplacesFilesWithSameSizeAndTime(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	dir := m.root + "/c"

	build := func(name string) {
		if err := os.MkdirAll(dir+"/"+name, 0o700); err != nil {
			t.Fatal(err)
		}
		for i := range 10 {
			content := make([]byte, 20+i%2*300_000)
			rand.Read(content)
			path := fmt.Sprint(dir, "/", name, "/", i)
			if err := errors.Join(os.WriteFile(path, content, 0o600), os.Chtimes(path, time.Time{}, time.Unix(1, 0))); err != nil {
				t.Fatal(err)
			}
		}
	}

	build("src")
	for _, args := range []string{"DIR/src/. box:DIR/dst", "box:DIR/src/. DIR/dst", "box:DIR/src/. other:DIR/dst"} {
		build("dst")
		dialer := &breakingDialer{cliTarget: cliTarget{m}, after: []int{400_000}}
		_, errOut, exit := m.fleetOver(dialer, "", strings.Fields("cp -r "+strings.ReplaceAll(args, "DIR", dir))...)
		if exit != 0 || !strings.Contains(errOut, "reconnecting") {
			t.Fatalf("%s: want success after a reconnect, got exit %d: %s", args, exit, errOut)
		}
		if diff, err := exec.Command("diff", "-r", dir+"/src", dir+"/dst").CombinedOutput(); err != nil {
			t.Errorf("%s: want equal trees, got %v: %s", args, err, diff)
		}
	}
}

func TestOnlyUploadSkipsEqualContentWithAnotherTime(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	for _, c := range []struct {
		name, from, to string
		wantSkipped    bool
	}{
		{"upload", "", "box:", true},
		{"download", "box:", "", false},
		{"between machines", "box:", "other:", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			src, dst := m.root+"/src", m.root+"/dst"
			content, mtime := []byte("equal"), time.Unix(1, 0)
			err := errors.Join(os.WriteFile(src, content, 0o600), os.WriteFile(dst, content, 0o600), os.Chtimes(src, mtime, mtime))
			before, statErr := os.Stat(dst)
			if err != nil || statErr != nil {
				t.Fatal(err, statErr)
			}

			_, errOut, exit := m.fleet("", "cp", c.from+src, c.to+dst)
			after, err := os.Stat(dst)
			if exit != 0 || err != nil {
				t.Fatalf("exit %d, %v: %s", exit, err, errOut)
			}
			if skipped := os.SameFile(before, after); skipped != c.wantSkipped || !after.ModTime().Equal(mtime) {
				t.Errorf("got skipped %t and time %v, want %t and %v", skipped, after.ModTime(), c.wantSkipped, mtime)
			}
		})
	}
}

func TestFileListNamesOwners(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	if out, errOut, _ := m.fleet("", "file", "ls", "-d", "box:/"); !strings.Contains(out, " root:") {
		t.Errorf("want the owner root, got %s%s", out, errOut)
	}
}
