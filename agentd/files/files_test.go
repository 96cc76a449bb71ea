package files

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func newFiles(t *testing.T) (*Files, string) {
	dir := t.TempDir()
	return &Files{Tree: Unconfined{}, Home: dir, Umask: 0o027}, dir
}

func code(err error) string {
	if e, ok := errors.AsType[*wire.Refusal](err); ok {
		return e.Code
	}
	if err != nil {
		return "other: " + err.Error()
	}
	return ""
}

func content(path, body string) WriteRequest {
	return WriteRequest{Path: path, Body: strings.NewReader(body)}
}

func writeFile(t *testing.T, path, body string, mode uint32) {
	t.Helper()
	if err := os.WriteFile(path, []byte(body), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

func checkContent(t *testing.T, path, want string) {
	t.Helper()
	if b, err := os.ReadFile(path); err != nil || string(b) != want {
		t.Errorf("%s holds %q, %v; want %q", path, b, err, want)
	}
}

// checkEntries checks that dir contains only the named entries.
func checkEntries(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s contains %v, %v; want %v", dir, got, err, want)
	}
}

func TestWriteKeepsMode(t *testing.T) {
	f, dir := newFiles(t)
	writeFile(t, dir+"/run.sh", "old", 0o4751)
	i, err := f.Write(content("run.sh", "new"))
	if err != nil || i.Mode != "4751" || i.Size != 3 {
		t.Fatalf(`Write: got %+v, error %v; want Mode = "4751", Size = 3 and no error`, i, err)
	}

	checkContent(t, dir+"/run.sh", "new")
	if i, err = f.Write(WriteRequest{Path: "run.sh", Body: strings.NewReader("x"), Mode: "600"}); err != nil || i.Mode != "0600" {
		t.Errorf(`Write: got %+v, error %v; want Mode = "0600" and no error`, i, err)
	}

	if i, err = f.Write(content("fresh", "x")); err != nil || i.Mode != "0640" {
		t.Errorf("a new file ignores the account's umask: %+v, %v", i, err)
	}
	checkEntries(t, dir, "fresh", "run.sh")
}

func TestWriteKeepsOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change the owner of a file")
	}

	f, dir := newFiles(t)
	writeFile(t, dir+"/theirs", "old", 0o640)
	if err := os.Chown(dir+"/theirs", 1234, 2345); err != nil {
		t.Fatal(err)
	}

	if _, err := f.Write(content("theirs", "new")); err != nil {
		t.Fatal(err)
	}

	st, err := os.Stat(dir + "/theirs")
	if err != nil {
		t.Fatal(err)
	}

	if s := st.Sys().(*syscall.Stat_t); s.Uid != 1234 || s.Gid != 2345 || st.Mode() != 0o640 {
		t.Errorf("owner %d:%d, mode %v", s.Uid, s.Gid, st.Mode())
	}
}

func TestWriteFollowsAndKeepsSymlink(t *testing.T) {
	f, dir := newFiles(t)
	os.Mkdir(dir+"/etc", 0o755)
	writeFile(t, dir+"/etc/real", "old", 0o644)
	for link, to := range map[string]string{"absolute": dir + "/etc/real", "relative": "etc/real", "second": "relative"} {
		if err := os.Symlink(to, dir+"/"+link); err != nil {
			t.Fatal(err)
		}
	}

	for _, link := range []string{"absolute", "relative", "second"} {
		if _, err := f.Write(content(link, "through "+link)); err != nil {
			t.Fatal(err)
		}
		checkContent(t, dir+"/etc/real", "through "+link)
		if st, err := os.Lstat(dir + "/" + link); err != nil || st.Mode()&os.ModeSymlink == 0 {
			t.Errorf("%s is not a symlink any more: %v", link, err)
		}
	}

	os.Symlink("loop", dir+"/loop")
	if _, err := f.Write(content("loop", "x")); code(err) != wire.CodeBadRequest {
		t.Errorf("Write: got %v, want code wire.CodeBadRequest", err)
	}

	os.Symlink("etc/made", dir+"/dangling")
	if _, err := f.Write(content("dangling", "made")); err != nil {
		t.Error(err)
	}
	checkContent(t, dir+"/etc/made", "made")
}

func TestOnlyRegularFilesAreOpened(t *testing.T) {
	f, dir := newFiles(t)
	os.Mkdir(dir+"/d", 0o755)
	if err := syscall.Mkfifo(dir+"/fifo", 0o600); err != nil {
		t.Fatal(err)
	}

	for _, p := range []string{"d", "fifo"} {
		if _, _, err := f.Open(p); code(err) != wire.CodeNotAFile {
			t.Errorf("reading %s: %v", p, err)
		}
		if _, err := f.Write(content(p, "x")); code(err) != wire.CodeNotAFile {
			t.Errorf("writing %s: %v", p, err)
		}
	}

	if _, err := f.Write(content("new/", "x")); code(err) != wire.CodeNotAFile {
		t.Errorf("Write: got %v, want code wire.CodeNotAFile", err)
	}

	for p, want := range map[string]string{"none": wire.CodeNotFound, "fifo/x": wire.CodeNotADir, "none/x": wire.CodeNotFound, "a\x00b": wire.CodeBadRequest,
		strings.Repeat("x", 5000): wire.CodeBadRequest, strings.Repeat("x", 300): wire.CodeBadRequest} {
		if _, _, err := f.Open(p); code(err) != want {
			t.Errorf("reading %.20q: %v, want %s", p, err, want)
		}
	}

	if _, err := f.Write(content("none/x", "y")); code(err) != wire.CodeNotFound {
		t.Errorf("Write: got %v, want code wire.CodeNotFound", err)
	}
	checkEntries(t, dir, "d", "fifo")
}

// brokenReader is a body that ends with an error.
type brokenReader struct{ io.Reader }

func (c brokenReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

func TestFailedWriteKeepsOldFile(t *testing.T) {
	f, dir := newFiles(t)
	writeFile(t, dir+"/x", "old", 0o644)
	for name, c := range map[string]WriteRequest{
		"cut short":             {Path: "x", Body: brokenReader{strings.NewReader("new, but not a")}},
		"damaged":               {Path: "x", Body: strings.NewReader("new"), ExpectedSum: func() string { return strings.Repeat("0", 64) }},
		"invalid mode":          {Path: "x", Body: strings.NewReader("new"), Mode: "0888"},
		"mode too large":        {Path: "x", Body: strings.NewReader("new"), Mode: "17777"},
		"unknown policy":        {Path: "x", Body: strings.NewReader("new"), OnConflict: "overwrite"},
		"must not exist":        {Path: "x", Body: strings.NewReader("new"), OnConflict: wire.ConflictFail},
		"other etag":            {Path: "x", Body: strings.NewReader("new"), IfMatch: "abc"},
		"must exist":            {Path: "y", Body: strings.NewReader("new"), IfMatch: "*"},
		"sent invalid JSON":     {Path: "x", Body: strings.NewReader("{"), OnConflict: wire.ConflictMergeJSON},
		"existing invalid JSON": {Path: "x", Body: strings.NewReader("{}"), OnConflict: wire.ConflictMergeJSON},
		"an array":              {Path: "y", Body: strings.NewReader("[]"), OnConflict: wire.ConflictMergeJSON},
		"merge cut":             {Path: "y", Body: brokenReader{strings.NewReader("{}")}, OnConflict: wire.ConflictMergeJSON},
	} {
		if i, err := f.Write(c); err == nil {
			t.Errorf("%s: the write succeeded: %+v", name, i)
		}
		checkContent(t, dir+"/x", "old")
		checkEntries(t, dir, "x")
	}

	sum := sha256.Sum256([]byte("new"))
	if _, err := f.Write(WriteRequest{Path: "x", Body: strings.NewReader("new"), ExpectedSum: func() string { return hex.EncodeToString(sum[:]) }}); err != nil {
		t.Error(err)
	}
	checkContent(t, dir+"/x", "new")
}

func TestMergeReplacesAndAddsMembers(t *testing.T) {
	f, dir := newFiles(t)
	merge := func(body string) error {
		_, err := f.Write(WriteRequest{Path: "settings.json", Body: strings.NewReader(body), OnConflict: wire.ConflictMergeJSON})
		return err
	}

	source := "{\"a\":1,\t\"b\": {\"deep\": true}}"
	if err := merge(source); err != nil {
		t.Fatal(err)
	}

	checkContent(t, dir+"/settings.json", source) // merging into a missing file stores the content exactly as sent
	if err := merge(`{"c":12345678901234567890.10, "b": "<gone>", "é": null}`); err != nil {
		t.Fatal(err)
	}

	checkContent(t, dir+"/settings.json", "{\n  \"a\": 1,\n  \"b\": \"<gone>\",\n  \"c\": 12345678901234567890.10,\n  \"é\": null\n}\n")
	if err := os.Chmod(dir+"/settings.json", 0); err != nil {
		t.Fatal(err)
	}

	if os.Getuid() != 0 {
		if err := merge(`{"d":1}`); code(err) != wire.CodeForbidden {
			t.Errorf("unreadable file: %v", err)
		}
	}
}

func TestConcurrentMergesLoseNoMember(t *testing.T) {
	f, dir := newFiles(t)
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			_, err := f.Write(WriteRequest{Path: "x", Body: strings.NewReader(fmt.Sprintf(`{"k%d":%d}`, i, i)), OnConflict: wire.ConflictMergeJSON})
			if err != nil && code(err) != wire.CodeConflict {
				t.Errorf("Write: got %v, want success or a conflict", err)
			}
			if err != nil {
				t.Logf("%d: %v", i, err)
			}
		})
	}

	wg.Wait()
	b, err := os.ReadFile(dir + "/x")
	if err != nil {
		t.Fatal(err)
	}

	for i := range 8 {
		if !bytes.Contains(b, fmt.Appendf(nil, `"k%d"`, i)) {
			t.Errorf("k%d is lost: %s", i, b)
		}
	}

	checkEntries(t, dir, "x")
	if len(f.locksByKey) != 0 {
		t.Errorf("%d locks are left", len(f.locksByKey))
	}
}

// With the policy "fail", only one of many concurrent writers succeeds.
func TestConcurrentCreatesMakeOneFile(t *testing.T) {
	f, dir := newFiles(t)
	var wg sync.WaitGroup
	var made sync.Map
	for i := range 16 {
		wg.Go(func() {
			_, err := f.Write(WriteRequest{Path: "lock", Body: strings.NewReader(fmt.Sprint(i)), OnConflict: wire.ConflictFail})
			if err == nil {
				made.Store(i, true)
			} else if code(err) != wire.CodeExists {
				t.Errorf("got %v, want code wire.CodeExists", err)
			}
		})
	}

	wg.Wait()
	n := 0
	made.Range(func(k, _ any) bool { n++; checkContent(t, dir+"/lock", fmt.Sprint(k)); return true })
	if n != 1 {
		t.Errorf("%d writers succeeded", n)
	}
	checkEntries(t, dir, "lock")
}

func TestETagChangesWithContent(t *testing.T) {
	f, dir := newFiles(t)
	i, err := f.Write(content("x", "one"))
	if err != nil {
		t.Fatal(err)
	}

	j, err := f.Write(WriteRequest{Path: "x", Body: strings.NewReader("two"), IfMatch: i.ETag})
	if err != nil || j.ETag == i.ETag {
		t.Fatalf("Write: got %+v, error %v; want ETag other than %v and no error", j, err, i.ETag)
	}

	if _, err := f.Write(WriteRequest{Path: "x", Body: strings.NewReader("three"), IfMatch: i.ETag}); code(err) != wire.CodePrecondition {
		t.Errorf("Write: got %v, want code wire.CodePrecondition", err)
	}
	if err := f.Remove("x", i.ETag, false); code(err) != wire.CodePrecondition {
		t.Errorf(`Remove("x", i.ETag, false): got %v, want code wire.CodePrecondition`, err)
	}

	checkContent(t, dir+"/x", "two")
	if err := f.Remove("x", j.ETag, false); err != nil {
		t.Error(err)
	}
	checkEntries(t, dir)
}

func TestUnchangedDetectsChange(t *testing.T) {
	f, dir := newFiles(t)
	writeFile(t, dir+"/x", "content", 0o644)
	file, i, err := f.Open("x")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	if err := f.CheckUnchanged(file, i); err != nil {
		t.Error(err)
	}

	writeFile(t, dir+"/x", "more content", 0o644)
	if err := f.CheckUnchanged(file, i); code(err) != wire.CodeChanged {
		t.Errorf("CheckUnchanged: got %v, want code wire.CodeChanged", err)
	}
}

func TestListReturnsEveryEntry(t *testing.T) {
	f, dir := newFiles(t)
	want := map[string]string{
		"plain":         wire.FileRegular,
		"with\nnewline": wire.FileRegular,
		"\xff\xfe":      wire.FileRegular,
		"dir":           wire.FileDirectory,
		"link":          wire.FileSymlink,
		"fifo":          wire.FileFIFO,
	}

	if runtime.GOOS == "darwin" {
		delete(want, "\xff\xfe") // APFS accepts only UTF-8 names
	}

	for n, k := range want {
		switch k {
		case wire.FileDirectory:
			os.Mkdir(dir+"/"+n, 0o755)
		case wire.FileSymlink:
			os.Symlink("nowhere", dir+"/"+n)
		case wire.FileFIFO:
			syscall.Mkfifo(dir+"/"+n, 0o600)
		default:
			writeFile(t, dir+"/"+n, "x", 0o644)
		}
	}

	got := map[string]string{}
	if err := f.List("", func(i *wire.FileInfo) error {
		got[string(i.Name)] = i.Type
		if string(i.Path) != dir+"/"+string(i.Name) || i.Type == wire.FileSymlink && i.LinkTarget != "nowhere" {
			t.Errorf("List entry: got %+v, want its full path and, for a link, its target", i)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %q", got)
	}

	enough := errors.New("enough")
	if err := f.List(dir, func(*wire.FileInfo) error { return enough }); err != enough {
		t.Errorf("List: got %v, want %v", err, enough)
	}

	if err := f.List("plain", nil); code(err) != wire.CodeNotADir {
		t.Errorf(`List("plain", nil): got %v, want code wire.CodeNotADir`, err)
	}
}

func FuzzMerge(f *testing.F) {
	f.Add([]byte(`{"a":1,"b":{"c":[1,2]}}`), []byte(`{"b":null,"d":"x"}`))
	f.Add([]byte(`{"a":1,"a":2}`), []byte("{\"\\u0061\":3}"))
	f.Fuzz(func(t *testing.T, there, over []byte) {
		a, err := parseObject(there)
		if err != nil {
			return
		}

		b, err := parseObject(over)
		if err != nil {
			return
		}

		out, err := parseObject(mergeMembers(a, b))
		if err != nil {
			t.Fatalf("the result is not an object: %v", err)
		}

		got := map[string]bool{}
		for _, m := range out {
			got[m.key] = true
		}

		for _, m := range append(a, b...) {
			if !got[m.key] {
				t.Fatalf("%q is lost", m.key)
			}
		}

		if len(got) != len(out) {
			t.Fatal("a key occurs twice")
		}
	})
}

func TestAllSpellingsOfPathShareOneLock(t *testing.T) {
	f, dir := newFiles(t)
	if err := os.Symlink(dir, dir+"/again"); err != nil {
		t.Fatal(err)
	}

	for _, at := range []string{dir + "/./j", dir + "//j", dir + "/j/", dir + "/again/j", dir + "/again/../" + filepath.Base(dir) + "/j"} {
		if f.lockKey(at) != f.lockKey(dir+"/j") {
			t.Errorf("%s has another lock", at)
		}
	}

	if f.lockKey(dir+"/k") == f.lockKey(dir+"/j") {
		t.Error("two names share a lock")
	}
}
