package sshconfig

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
)

// world is a home directory with a configuration file and a cache.
type world struct {
	*testing.T
	home string
	r    Resolver
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t, t.TempDir(), Resolver{Getenv: os.Getenv, Cache: testCache(t)}}
	t.Setenv("HOME", w.home)
	return w
}

func (w *world) write(name, text string) string {
	w.Helper()
	path := filepath.Join(w.home, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		w.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		w.Fatal(err)
	}
	return path
}

func (w *world) ask(dest string, f Flags) *Config {
	w.Helper()
	if f.ConfigFile == "" {
		f.ConfigFile = filepath.Join(w.home, "config")
	}
	c, err := w.r.resolve(w.Context(), dest, f, false)
	if err != nil {
		w.Fatal(err)
	}
	return c
}

func cached(c *Config) bool { return c.DescribeOrigin() == "from the cache" }

// keep resolves dest twice. The second result must come from the cache.
func (w *world) keep(dest string, f Flags) {
	w.Helper()
	w.ask(dest, f)
	if c := w.ask(dest, f); !cached(c) {
		w.Fatal("not cached: ", c.DescribeOrigin())
	}
}

func TestCachedAnswerIsNotUsedAfterChange(t *testing.T) {
	needSSH(t)
	for what, change := range map[string]func(w *world){
		"the file": func(w *world) { w.write("config", "Include conf.d/*.conf\nInclude later\nUser second\n") },
		"the file, same length and times": func(w *world) {
			path := filepath.Join(w.home, "config")
			st, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			w.write("config", "Include conf.d/*.conf\nInclude later\nUser secon\n")
			if err := os.Chtimes(path, st.ModTime(), st.ModTime()); err != nil {
				t.Fatal(err)
			}
		},
		"an included file":                      func(w *world) { w.write(".ssh/conf.d/one.conf", "User second\n") },
		"a new file that fits the wildcard":     func(w *world) { w.write(".ssh/conf.d/00.conf", "User second\n") },
		"a file that was named and not there":   func(w *world) { w.write(".ssh/later", "Port 99\n") },
		"an included file that is gone":         func(w *world) { os.Remove(filepath.Join(w.home, ".ssh/conf.d/one.conf")) },
		"an included file, replaced by rename":  func(w *world) { w.rename("new", ".ssh/conf.d/one.conf", "User second\n") },
		"the directory, replaced by a link":     func(w *world) { w.relink() },
		"a file that only Match final looks at": func(w *world) { w.write(".ssh/conf.d/two.conf", "Match final all\n  User second\n") },
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.write("config", "Include conf.d/*.conf\nInclude later\nUser first\n")
			w.write(".ssh/conf.d/one.conf", "IdentityFile /k/one\n")
			w.keep("box", Flags{})
			change(w)

			c := w.ask("box", Flags{})
			if cached(c) {
				t.Fatal("the old answer was used")
			}

			fresh := Resolver{Getenv: os.Getenv}
			want, err := fresh.ResolveForDisplay(t.Context(), "box", Flags{ConfigFile: filepath.Join(w.home, "config")})
			if err != nil || want.User != c.User || want.Port != c.Port || fmt.Sprint(want.IdentityFiles) != fmt.Sprint(c.IdentityFiles) {
				t.Errorf("%+v\nwant %+v, %v", c, want, err)
			}
		})
	}
}

func (w *world) rename(from, to, text string) {
	if err := os.Rename(w.write(from, text), filepath.Join(w.home, to)); err != nil {
		w.Fatal(err)
	}
}

func (w *world) relink() {
	w.write("other/one.conf", "User second\n")
	dir := filepath.Join(w.home, ".ssh/conf.d")
	if err := errors.Join(os.RemoveAll(dir), os.Symlink(filepath.Join(w.home, "other"), dir)); err != nil {
		w.Fatal(err)
	}
}

// The test gives an included configuration file permissions that ssh rejects. The cached result must then no longer
// be used.
func TestFileModeRefusedBySSHIsNotCached(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config", "Include more\n")
	more := w.write(".ssh/more", "User u\n")
	w.keep("box", Flags{})
	if err := os.Chmod(more, 0o666); err != nil {
		t.Fatal(err)
	}

	_, err := w.r.ResolveForDisplay(t.Context(), "box", Flags{ConfigFile: filepath.Join(w.home, "config")})
	if err == nil || !strings.Contains(err.Error(), "Bad owner or permissions") {
		t.Fatalf(`Inspect: got %v, want an error containing "Bad owner or permissions"`, err)
	}
}

func TestCacheDependsOnArgumentsAndEnvironment(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config", "Match user a\n  Port 1\nInclude more\n")
	w.write(".ssh/more", "IdentityFile /k/first\n")
	for _, f := range []Flags{{}, {User: "a"}, {Port: 5}, {Options: []string{"User=a"}}, {ProxyJump: "hop"}, {ProxyJump: "none"}} {
		if c := w.ask("box", f); cached(c) {
			t.Errorf("the answer for %+v is the cached answer for other flags", f)
		}
	}

	if c := w.ask("other", Flags{}); cached(c) || c.HostName != "other" {
		t.Errorf("ask: got %v, want an uncached answer for the other host", c.DescribeOrigin())
	}

	w.keep("box", Flags{})
	elsewhere := t.TempDir()
	t.Setenv("HOME", elsewhere)
	if c := w.ask("box", Flags{}); cached(c) || c.IdentityFileSet {
		t.Error("the answer comes from the files of another HOME:", c.IdentityFiles)
	}
}

// The files in testdata/cases cover many more configurations, and state for each whether its result is cached.
func TestReasonsNotToCache(t *testing.T) {
	needSSH(t)
	for what, c := range map[string]struct {
		config string
		words  string
	}{
		"a program":                  {"Match exec true\n  User x\n", "runs a program"},
		"the program of a skipped":   {"Host other\n  Match exec true\n", "runs a program"},
		"the networks":               {"Match localnetwork 10.0.0.0/8\n  User x\n", "localnetwork"},
		"canonical names":            {"CanonicalizeHostname yes\n", "CanonicalizeHostname"},
		"another's home":             {"Include ~root/none\n", "another account"},
		"a secret":                   {"SetEnv TOKEN=abc\n", "secret"},
		"a quoted Match":             {"\"Match\" \"exec\" true\n  User x\n", "cannot read reliably"},
		"a quoted Include":           {"\"Include\" more\n", "cannot read reliably"},
		"an Include after equals":    {"=Include more\n", "cannot read reliably"},
		"tokens and wildcards":       {"Include %h/*\n", "tokens and wildcards"},
		"a file that is not regular": {"Include /dev/zero\n", "not a regular file"},
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.write("config", c.config)
			if what == "the networks" || strings.Contains(c.config, "/dev/zero") {
				if v := w.r.hashCacheInputs(mustSSH(t), "box", Flags{ConfigFile: filepath.Join(w.home, "config")}); v.cacheKey != "" ||
					!strings.Contains(v.whyNotCacheable, c.words) {
					t.Errorf("%s, want %q", v.whyNotCacheable, c.words) // these cases do not run ssh, because not every ssh accepts their configuration
				}
				return
			}

			for range 2 {
				if got := w.ask("box", Flags{}); cached(got) || !strings.Contains(got.DescribeOrigin(), c.words) {
					t.Errorf("%s, want %q", got.DescribeOrigin(), c.words)
				}
			}
		})
	}
}

func TestRecentlyChangedFileIsNotCached(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config", "User u\n")

	written, err := os.Stat(filepath.Join(w.home, "config"))
	if err != nil {
		t.Fatal(err)
	}

	w.r.Cache.now = func() time.Time { return written.ModTime().Add(time.Second) }
	for range 2 {
		if c := w.ask("box", Flags{}); cached(c) || !strings.Contains(c.DescribeOrigin(), "a moment ago") {
			t.Errorf("ask: got %q, want an uncached answer because of the recent change", c.DescribeOrigin())
		}
	}
}

// The test changes the configuration file between two calls of hashCacheInputs. In the real code, ssh
// runs at that time and reads the file.
func TestFileChangedWhileSSHRanIsNotCached(t *testing.T) {
	w := newWorld(t)
	w.write("config", "Include later\nMatch host gate exec true\n")
	f := Flags{ConfigFile: filepath.Join(w.home, "config")}
	ssh := mustSSH(t)
	w.ask("box", f) // this caches ssh's defaults
	read := func() *cacheInputs { return w.r.hashCacheInputs(ssh, "box", f) }

	before := read()
	if before.cacheKey == "" {
		t.Fatalf("read: got %v, want non-empty before.cacheKey", before.whyNotCacheable)
	}

	a := &queryResult{dump: parseDump("hostname box\ncanonicalizehostname false\n")}
	good := debugTrace{filesRead: []string{f.ConfigFile}, unmatchedIncludes: []string{"~/.ssh/later"}, skippedExecs: 1}
	if why := w.r.cacheOrExplainWhyNot(before, read(), &good, a, ""); why != "" {
		t.Fatalf(`keep: got %q, want ""`, why)
	}

	was, err := os.ReadFile(f.ConfigFile)
	if err != nil {
		t.Fatal(err)
	}

	w.write("config", "User v\n")
	w.write("config", string(was)) // restore the content, so that only the timestamps reveal the change
	if why := w.r.cacheOrExplainWhyNot(before, read(), &good, a, ""); !strings.Contains(why, "changed while ssh ran") {
		t.Errorf(`keep: got %q, want text containing "changed while ssh ran"`, why)
	}

	for what, change := range map[string]func(*debugTrace){
		"ssh read another file":              func(t *debugTrace) { t.filesRead = append(t.filesRead, ssh) },
		"ssh did not read the file":          func(t *debugTrace) { t.filesRead = nil },
		"ssh read a file that is gone":       func(t *debugTrace) { t.filesRead = append(t.filesRead, "/nonexistent") },
		"ssh looked for another file":        func(t *debugTrace) { t.unmatchedIncludes = []string{"/etc/other/later"} },
		"ssh looked in another directory":    func(t *debugTrace) { t.unmatchedIncludes = []string{"/etc/ssh/*"} },
		"ssh ran a program":                  func(t *debugTrace) { t.ranMatchExec = true },
		"ssh is silent about the Match exec": func(t *debugTrace) { t.skippedExecs = 0 },
	} {
		bad := good
		change(&bad)
		now := read()
		if why := w.r.cacheOrExplainWhyNot(now, now, &bad, a, ""); why == "" {
			t.Errorf("%s: the answer was cached", what)
		}
	}
}

func TestPipeIsNotOpened(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	pipe := filepath.Join(w.home, "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	v := w.r.hashCacheInputs(mustSSH(t), "box", Flags{ConfigFile: pipe})
	if v.cacheKey != "" || !strings.Contains(v.whyNotCacheable, "not a regular file") {
		t.Errorf(`hashCacheInputs: got %q, want empty v.key and text containing "not a regular file"`, v.whyNotCacheable)
	}
}

func mustSSH(t testing.TB) string {
	needSSH(t)
	p, err := exec.LookPath("ssh")
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestScriptNamedSSHIsNotCached(t *testing.T) {
	real := mustSSH(t)
	w := newWorld(t)
	w.write("config", "User u\n")

	bin := filepath.Dir(w.write("bin/ssh", "#!/bin/sh\nexec "+real+" \"$@\"\n"))
	if err := os.Chmod(filepath.Join(bin, "ssh"), 0o755); err != nil {
		t.Fatal(err)
	}

	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	for range 2 {
		if c := w.ask("box", Flags{}); cached(c) || !strings.Contains(c.DescribeOrigin(), "script") {
			t.Errorf("ask: got %q, want an uncached answer because ssh is a script", c.DescribeOrigin())
		}
	}
}

func TestInvalidCacheFilesAreIgnored(t *testing.T) {
	c := testCache(t)
	if err := c.put("k", "user u\n"); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(c.dir, "k")
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	if got, ok := c.get("k"); !ok || got != "user u\n" {
		t.Fatalf(`get("k"): got %q, %v; want ok = true and "user u\n"`, got, ok)
	}

	for n := range whole {
		if err := os.WriteFile(path, whole[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		if got, ok := c.get("k"); ok {
			t.Fatalf("the cache returned %q from the first %d bytes of a file", got, n)
		}
	}

	flipped := append([]byte(nil), whole...)
	flipped[len(flipped)-2] ^= 1
	if err := os.WriteFile(path, flipped, 0o600); err != nil {
		t.Fatal(err)
	}

	if _, ok := c.get("k"); ok {
		t.Error("the cache returned an altered answer")
	}

	// A valid cache file is ignored if it is stored under the name of another cache key.
	if err := os.WriteFile(filepath.Join(c.dir, "other"), whole, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, ok := c.get("other"); ok {
		t.Error("the cache returned the answer of another key")
	}
	if err := os.WriteFile(path, whole, 0o600); err != nil {
		t.Fatal(err)
	}

	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, ok := c.get("k"); ok {
		t.Error("the cache returned the content of a file that others can read")
	}
}

func TestCacheIsPrivateAndLimited(t *testing.T) {
	c := testCache(t)
	left := filepath.Join(c.dir, ".new-left")
	if err := os.WriteFile(left, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	old := time.Now().Add(-24 * time.Hour)
	if err := os.Chtimes(left, old, old); err != nil {
		t.Fatal(err)
	}

	c.maxEntries = 256
	const answers = 3*putsPerPrune + 1
	for i := range answers {
		if err := c.put(fmt.Sprintf("k%04d", i), "user u\n"); err != nil {
			t.Fatal(err)
		}
	}

	entries, err := os.ReadDir(c.dir)
	if err != nil || len(entries) > c.maxEntries || len(entries) < c.maxEntries/2 {
		t.Fatalf("cache entries: got %v, error %v; want between half the limit and the limit", len(entries), err)
	}

	for _, e := range entries {
		if st, err := e.Info(); err != nil || st.Mode().Perm() != 0o600 {
			t.Fatalf("Info: got %v, mode %v, error %v; want mode 0600 and no error", e.Name(), st.Mode(), err)
		}
	}

	if _, err := os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
		t.Error("the temporary file of a crashed writer still exists")
	}
	if _, ok := c.get(fmt.Sprintf("k%04d", answers-1)); !ok {
		t.Error("the newest answer is gone")
	}
}

func TestCacheIsSafeForConcurrentUse(t *testing.T) {
	c := testCache(t)
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 200 {
				key := fmt.Sprint("k", i%5)
				if err := c.put(key, strings.Repeat(key, 1000+w)); err != nil {
					t.Error(err)
				}
				if got, ok := c.get(key); ok && strings.Trim(got, key) != "" {
					t.Errorf("%s holds %.20q", key, got)
				}
			}
		})
	}

	wg.Wait()
}

func TestResolveWithoutWritableCache(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config", "User u\n")
	w.r.Cache = NewCache(filepath.Join(w.home, "is-not-there"))
	w.r.Cache.now = func() time.Time { return time.Now().Add(time.Minute) }
	for range 2 {
		if c := w.ask("box", Flags{}); c.User != "u" || !strings.Contains(c.DescribeOrigin(), "cannot write the cache") {
			t.Errorf("ask: got User %q, %q; want user u and a note that the cache is not writable", c.User, c.DescribeOrigin())
		}
	}
}

func TestSSHEndsWithContext(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config", "Match exec \"sleep 61.25\"\n  User u\n")

	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()

	_, err := w.r.ResolveForDisplay(ctx, "box", Flags{ConfigFile: filepath.Join(w.home, "config")})
	if err == nil {
		t.Error("ssh has run to its end")
	}

	// The program that ssh started has ended too.
	var out []byte
	if !programs.Await(30*time.Second, func() bool {
		out, _ = exec.CommandContext(t.Context(), "pgrep", "-f", "sleep 61.25").Output()
		return len(out) == 0
	}) {
		t.Errorf("left behind: %s", out)
	}
}

func TestUnvisDecodesFileNames(t *testing.T) {
	for in, want := range map[string]string{`/a/b`: "/a/b", `/a\040b`: "/a b", `/\303\274`: "/ü", `/a\\b`: `/a\b`, `/a\`: `/a\`, `\777`: `\777`, `\12`: `\12`} {
		if got := decodeVisEscapes(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func BenchmarkResolve(b *testing.B) {
	needSSH(b)
	dir := b.TempDir()
	file := filepath.Join(dir, "config")

	var text strings.Builder
	for i := range 100 {
		fmt.Fprintf(&text, "Host host-%d\n  HostName 192.0.2.%d\n  User u%d\n  IdentityFile ~/.ssh/k%d\n", i, i, i, i)
	}

	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		b.Fatal(err)
	}

	for _, c := range []struct {
		name string
		r    Resolver
	}{
		{"cold", Resolver{Getenv: os.Getenv}},
		{"cached", Resolver{Getenv: os.Getenv, Cache: testCache(b)}},
	} {
		b.Run(c.name, func(b *testing.B) {
			f := Flags{ConfigFile: file}
			if _, err := c.r.Resolve(b.Context(), "host-50", f); err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				if _, err := c.r.Resolve(b.Context(), "host-50", f); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
